import { nodeOf } from '../../../ts/proto/replica-ids.js';
import { Majority, type RaftConfiguration } from '../../../ts/raft/configuration.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * While its intact voters are a quorum, a leader does not change to voters whose quorum needs one that reports damage.
 * The checks of liveness accept a stall without an intact quorum, so they cannot tell that the leader has caused it.
 *
 * Source: ts/multiraft/membership/change-queue.ts.
 */
export class IntactQuorumIsKept implements Invariant {
  readonly #context: GroupContext;
  /** The term and the last configuration of each `RaftNode` when it was last seen leading. */
  readonly #lastSeen = new WeakMap<object, { readonly term: number; readonly conf: RaftConfiguration }>();

  constructor(context: GroupContext) {
    this.#context = context;
  }

  afterEvent({ raft, runningReplica, group, node }: TrackedReplica): void {
    if (raft?.role !== 'leader' || runningReplica === null) return;
    const { term, conf } = raft;
    const last = this.#lastSeen.get(raft);
    if (last?.term === term && last.conf === conf) return;
    this.#lastSeen.set(raft, { term, conf });
    // An earlier leader may have begun the change, and a joint configuration can only be left.
    if (last?.term !== term || last.conf.isJoint) return;
    const { damage } = runningReplica;
    const isIntact = (id: number): boolean =>
      !damage.affects(id) && (id === raft.id || node.endpoint?.connected(nodeOf(id)) === true);
    const hadIntactQuorum = last.conf.voteResult(isIntact) === 'won';
    if (!hadIntactQuorum || new Majority(conf.voters).voteResult((id) => !damage.noticeOf(id)) === 'won') return;
    const change = `the voters of group ${group} from ${last.conf.voters} to ${conf.voters}`;
    this.#context.fail('IntactQuorumIsKept', `leader ${node.id} changes ${change}, whose quorum needs a damaged one`);
  }
}
