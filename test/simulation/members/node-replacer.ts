// Simulates an administrator who replaces nodes whose disks were wiped, following docs/how-to/operate/replace-node.md.
// A new node joins, and `eraft node replace` moves the lost node's shards away and makes the new node a voter in its
// place.
import { type GroupConf, ROLE } from '../../../ts/proto/group-conf.js';
import type { MembersRequest } from '../../../ts/proto/members.js';
import type { SimulationContext } from '../faults/context.js';
import { sendMembershipRequest } from './admin-requests.js';
import type { MembershipChanger, MembershipChangerDeps } from './membership-changer.js';

const POLL_MS = 1_000;
/**
 * The timeout of a membership request. It is long because the request waits for the lost node's shards to move, two at
 * a time.
 */
const TIMEOUT_MS = 10_000;

export class NodeReplacer {
  readonly #deps: MembershipChangerDeps;
  readonly #membershipChanger: MembershipChanger;
  #isRequestPending = false;

  /** @param membershipChanger - Used to add the new nodes. */
  constructor(deps: MembershipChangerDeps, membershipChanger: MembershipChanger) {
    this.#deps = deps;
    this.#membershipChanger = membershipChanger;
  }

  start(): void {
    const { sim, prng } = this.#deps;
    sim.schedule(prng.exponential(POLL_MS), () => {
      this.#poll();
      this.start();
    });
  }

  /** Whether a membership change may be in progress. */
  get isChanging(): boolean {
    return this.#isRequestPending || this.#membershipChanger.joiningNodes.pendingCount > 0;
  }

  /**
   * Whether all wiped nodes are discarded (stopped permanently) and, where possible, removed from the membership.
   * A lost node may remain a member only if it is a voter of a *lost shard*, one that has permanently lost its quorum,
   * because it then cannot be removed. Even then, all other shards must have moved off it. `faultBudget` tracks which
   * disks and shards are lost.
   */
  get isDone(): boolean {
    const { sim } = this.#deps;
    const conf = committedConf(sim);
    if (conf === null || this.isChanging || sim.nodes.some(({ wiped }) => wiped)) return false;
    return this.#lostMembersOf(conf).every(
      (id) => sim.faultBudget.isInLostShard(id) && !sim.faultBudget.mayHostLiveShard(id),
    );
  }

  /** Returns the members whose disk was wiped or that were discarded. */
  #lostMembersOf({ members }: GroupConf): number[] {
    return [...members.keys()].filter((id) => this.#deps.sim.faultBudget.isDiskGone(id));
  }

  #poll(): void {
    const { sim, discard, trace, prng } = this.#deps;
    // A node whose startup is in progress (`startup` is not null) is left for a later poll.
    const wipedNode = sim.nodes.find((node) => node.wiped && node.startup === null);
    if (wipedNode !== undefined) {
      trace(`node ${wipedNode.id} is discarded because its disk was wiped`);
      sim.enqueueTask(() => discard(wipedNode));
      return;
    }
    const conf = committedConf(sim);
    if (conf === null || this.#isRequestPending || this.isDone) return;
    const lost = this.#lostMembersOf(conf);
    // The leader rejects joins while a member has never connected, that is, has never reported the id of its data
    // directory. Such a member must be removed first.
    const neverConnected = lost.find((id) => conf.members.get(id)?.directoryId === null);
    if (neverConnected !== undefined) this.#send({ type: 'remove', id: neverConnected });
    if (neverConnected !== undefined || this.#membershipChanger.joiningNodes.pendingCount > 0) return;
    const { initialMachines } = this.#deps;
    // Restore the initial number of nodes first. `addNode` returns false if no machine is free.
    if (conf.members.size - lost.length < initialMachines.length && this.#membershipChanger.addNode()) return;
    const id = prng.pick(lost);
    // A node joins as a learner, so a learner that is not lost can serve as the replacement.
    const [learner] = [...conf.members].filter(([other, { role }]) => role === ROLE.learner && !lost.includes(other));
    this.#send(learner === undefined ? { type: 'remove', id } : { type: 'replace', id, by: learner[0] });
  }

  #send(request: MembersRequest): void {
    const { sim, trace } = this.#deps;
    this.#isRequestPending = true;
    trace(`membership request: ${JSON.stringify(request)}`);
    const done = (result: string): void => {
      this.#isRequestPending = false;
      trace(`${JSON.stringify(request)}: ${result}`);
      // A successful response has the kind 'members'.
      if (result === 'members') sim.report({ event: 'membership-changed', what: request.type });
    };
    sendMembershipRequest(
      sim,
      request,
      (response) => done(response?.kind === 'error' ? response.error.code : (response?.kind ?? 'no response')),
      TIMEOUT_MS,
    );
  }
}

/** Returns the cluster's membership as committed on the leader of the meta group, or null if there is no leader. */
function committedConf({ cluster }: SimulationContext): GroupConf | null {
  const leader = cluster.leader();
  return leader === 0 ? null : (cluster.node(leader).multiRaft?.membership.conf ?? null);
}
