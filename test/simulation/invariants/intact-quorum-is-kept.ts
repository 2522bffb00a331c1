import { Majority, type RaftConfiguration } from '../../../ts/raft/configuration.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * No leader changes to voters whose quorum needs a replica that has known of its damage since before the previous
 * configuration, or the leader's term. The checks of liveness accept a stall without an intact quorum, so they cannot
 * tell that a leader has caused it.
 *
 * Source: ts/multiraft/membership/removal-guard.ts.
 */
export class IntactQuorumIsKept implements Invariant {
  readonly #context: GroupContext;
  /** The term and the last configuration of each `RaftNode` when it was last seen leading, and the event of that. */
  readonly #lastSeen = new WeakMap<
    object,
    { readonly term: number; readonly conf: RaftConfiguration; readonly event: number }
  >();
  /** By replica id, the event since which each damaged replica has not been intact. */
  readonly #damagedSince = new Map<number, number>();
  #events = 0;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ id, raft, runningReplica, node }: TrackedReplica): void {
    if (raft === null || runningReplica === null) return;
    const event = ++this.#events;
    if (runningReplica.damage.isIntact) this.#damagedSince.delete(id);
    else if (!this.#damagedSince.has(id)) this.#damagedSince.set(id, event);
    if (raft.role !== 'leader') return;
    const { term, conf } = raft;
    const last = this.#lastSeen.get(raft);
    if (last?.term === term && last.conf === conf) return;
    this.#lastSeen.set(raft, { term, conf, event });
    // A new leader may have inherited a joint configuration, which an earlier leader has chosen.
    if (last?.term !== term || !conf.isJoint) return;
    // A diverged voter confirms nothing, so the leader can only take it for undamaged.
    const mayBeIntact = (voter: number): boolean =>
      (this.#damagedSince.get(voter) ?? event) >= last.event || runningReplica.damage.isDivergedButUndamaged(voter);
    if (new Majority(conf.voters).voteResult(mayBeIntact) === 'won') return;
    const change = `voters ${conf.outgoing} to ${conf.voters}`;
    this.#context.fail('IntactQuorumIsKept', `leader ${node.id} changes the ${change}, which need a damaged one`);
  }
}
