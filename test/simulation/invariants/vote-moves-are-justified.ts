import { META_GROUP } from '../../../ts/proto/frame.js';
import type { RaftConfiguration } from '../../../ts/raft/index.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { SimulatedNode } from '../node.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * No leader promotes a node with the label `vote=never`. A leader demotes one voter at a time, and promotes one learner
 * in its place. It does so only if that voter is disconnected or must not vote, or if fewer voters then share a zone.
 *
 * Source: ts/kv/admin/autopilot.ts.
 */
export class VoteMovesAreJustified implements Invariant {
  readonly #context: GroupContext;
  /** The term and the last configuration of each `RaftNode` when it was last seen leading. */
  readonly #lastSeen = new WeakMap<object, { readonly term: number; readonly conf: RaftConfiguration }>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ raft, group, node }: TrackedReplica): void {
    if (group !== META_GROUP || raft?.role !== 'leader') return;
    const { term, conf } = raft;
    const last = this.#lastSeen.get(raft);
    if (last?.term === term && last.conf === conf) return;
    this.#lastSeen.set(raft, { term, conf });
    // A new leader may have inherited a joint configuration, which an earlier leader has chosen.
    const problem = last?.term === term && conf.isJoint ? this.#problemOf(conf, node) : undefined;
    if (problem === undefined) return;
    const change = `voters ${conf.outgoing} to ${conf.voters}`;
    this.#context.fail('VoteMovesAreJustified', `leader ${node.id} changes the ${change}, but ${problem}`);
  }

  #problemOf({ voters, outgoing, learners }: RaftConfiguration, leader: SimulatedNode): string | undefined {
    const labelsOf = (id: number) => this.#context.replicas.find((replica) => replica.id === id)?.node.labels ?? {};
    const promoted = voters.filter((id) => !outgoing.includes(id));
    if (promoted.some((id) => labelsOf(id).vote === 'never')) return 'a new voter has the label vote=never';
    const demoted = outgoing.find((id) => learners.includes(id));
    if (demoted === undefined) return undefined;
    if (promoted.length !== 1 || voters.length !== outgoing.length) return 'that is not an exchange of one vote';
    const isDisconnected = demoted !== leader.id && leader.endpoint?.connected(demoted) !== true;
    if (isDisconnected || labelsOf(demoted).vote === 'never') return undefined;
    const sharing = (ids: readonly number[]): number => pairsInOneZone(ids.map((id) => labelsOf(id).zone));
    return sharing(voters) < sharing(outgoing) ? undefined : `node ${demoted} is up, and the spread does not improve`;
  }
}

/** Counts the pairs of nodes that share a zone. A node without a zone shares none. */
export function pairsInOneZone(zones: readonly (string | undefined)[]): number {
  return zones.flatMap((zone, i) => zones.slice(0, i).filter((other) => zone !== undefined && other === zone)).length;
}
