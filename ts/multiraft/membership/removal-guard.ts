import { invariant } from '../../base/invariant.js';
import type { CopyConfirmation, CopyRequest, ShardDescriptor } from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import { areSameNodes } from '../../proto/placement.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { Majority, type RaftConfiguration } from '../../raft/configuration.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import { CONFIRMATION_LIFETIME_MS, Confirmations, type ConfirmationsOptions } from '../damage/confirmations.js';

interface RemovalGuardOptions {
  readonly groupId: number;
  readonly confirmations: ConfirmationsOptions;
  /** False for a member that is known to be damaged, to have diverged, or to be about to discard its store. */
  readonly isUsableSource: (member: ReplicaId) => boolean;
  /** True for a connected member that has diverged, and reports no damage. */
  readonly isDivergedButUndamaged: (member: ReplicaId) => boolean;
}

/** The wait for the confirmations that one configuration entry needs. */
interface Step {
  readonly confirmations: Confirmations;
  /** The leader's commit index when the step began. */
  readonly index: number;
  lastCheckedAt: number;
  /** In the meta group, a shard that has yet to confirm that it does not need the leaving nodes. */
  awaitedShard?: number | undefined;
}

// SAFETY: a replica votes and acknowledges entries even if its store is damaged or was discarded.
// Claim:   no configuration removes the members from which the remaining ones would have to be rebuilt.
// Why:     a configuration that removes a member, or begins to, is proposed only after a remaining replica has
//          confirmed a store with everything that was committed when the step began. If the leader remains, its store
//          may lag, because its log has the rest. Entering and leaving a joint configuration are separate steps. A step
//          begins again whenever a node announces the discard of its store. A discard that relies on a leaving member
//          has therefore begun before the step, so the discarding node confirms nothing for the step. After the
//          proposal, `DiscardSources` omits the removed members.
// Assumes: the leader has committed an entry in its term, and has applied it.
// Tested:  test/sim/scenarios/last-intact-replica.test.ts
/** Holds back a leader's configurations that remove a member or change the voters, until copies are confirmed. */
export class RemovalGuard {
  readonly #options: RemovalGuardOptions;
  #step: Step | undefined;

  constructor(options: RemovalGuardOptions) {
    this.#options = options;
  }

  /** Returns whether the leader `raft` may propose `next` now. If not, asks for the missing confirmation. */
  allows(raft: RaftNode, next: RaftConfiguration): boolean {
    const remaining = [...next.voters, ...next.learners];
    const leaving = [...raft.conf.allVoters, ...raft.conf.learners].filter((member) => !remaining.includes(member));
    if (leaving.length === 0 && !next.isJoint) return true;
    invariant(raft.termAt(raft.commit) === raft.term, 'a leader changes the members only after a commit in its term');
    const step = this.#beginOrContinueStep(raft.commit, leavesOneOldVoter(raft.conf, next) ? 'lastCopy' : 'removal');
    const mayRequest = step.confirmations.startRound();
    const isGroupKept = this.#keepsGroup(step, raft.id, remaining, mayRequest);
    // A joint configuration of the meta group blocks all its other changes, so leaving it does not wait for a shard.
    const removesNodes = this.#options.groupId === META_GROUP && !raft.conf.isJoint && leaving.length > 0;
    const areShardsKept = !removesNodes || this.#keepsShards(step, leaving, mayRequest);
    return isGroupKept && areShardsKept && (!next.isJoint || this.#hasConfirmedQuorum(step, next.voters));
  }

  /**
   * Returns whether a majority of the new voters have confirmed their copies. A damaged voter can stop taking entries
   * until it is rebuilt, and its rebuild may be blocked until a commit, so a quorum that needs it may be lost for good.
   * A diverged voter counts without a confirmation: it takes entries, and its rebuild may be blocked until this change.
   */
  #hasConfirmedQuorum({ confirmations }: Step, voters: readonly ReplicaId[]): boolean {
    const { groupId, isUsableSource, isDivergedButUndamaged } = this.#options;
    const confirmed = confirmations.coveringLocalRange(groupId).map(({ replica }) => replica);
    const counts = (voter: ReplicaId) =>
      (confirmed.includes(voter) && isUsableSource(voter)) || isDivergedButUndamaged(voter);
    return new Majority(voters).voteResult(counts) === 'won';
  }

  /** Returns whether one of the `remaining` members has confirmed a current copy of this group. */
  #keepsGroup(
    { confirmations, index }: Step,
    leader: ReplicaId,
    remaining: readonly ReplicaId[],
    mayRequest: boolean,
  ): boolean {
    const { groupId, isUsableSource } = this.#options;
    const sources = remaining.filter(isUsableSource);
    // The leader's own log has all entries that it has not applied.
    const isCurrent = (copy: CopyConfirmation): boolean =>
      sources.includes(copy.replica) && (copy.replica === leader || copy.index >= index);
    if (mayRequest) confirmations.request(groupId, sources.map(nodeOf));
    return confirmations.coversLocalRange(groupId, isCurrent);
  }

  // SAFETY: a node that leaves the cluster takes its shard replicas with it, and the shard map may have missed a move.
  // Claim:   when the step began, each shard had intact voters elsewhere, and no member on a leaving node.
  // Why:     a majority of the voters in the shard map confirm the same members. A later configuration would have been
  //          committed by a majority of those voters, one of whom would report it.
  // Tested:  test/sim/scenarios/last-intact-replica.test.ts
  /** Returns whether every shard has confirmed that it does not need the leaving nodes. */
  #keepsShards(step: Step, leavingNodes: readonly number[], mayRequest: boolean): boolean {
    const { shardMap, stateMachine } = this.#options.confirmations;
    // Until its first split, the meta group has all keys, and there are no other shards.
    if (stateMachine.keyRange(META_GROUP)?.system !== true) return true;
    const { confirmations } = step;
    const isAwaited = (shard: ShardDescriptor): boolean => {
      const { nodes, learners } = shard;
      const agrees = (copy: CopyConfirmation): boolean =>
        nodes.includes(nodeOf(copy.replica)) &&
        areSameNodes(copy.nodes, nodes) &&
        areSameNodes(copy.learners, learners);
      const isElsewhere = ![...nodes, ...learners].some((node) => leavingNodes.includes(node));
      return !isElsewhere || 2 * confirmations.ofShard(shard).filter(agrees).length <= nodes.length;
    };
    // No shard loses a replica in this step, so the purpose is never 'lastCopy', which would require a scrub.
    if (mayRequest)
      for (const { group } of shardMap.shards) confirmations.request(group, shardMap.nodesOf(group), 'removal');
    step.awaitedShard = shardMap.shards.find(isAwaited)?.group;
    return shardMap.isComplete && step.awaitedShard === undefined;
  }

  /**
   * The shard that keeps the meta group from removing a node, because too few of its voters have confirmed their
   * copies.
   */
  get awaitedShard(): number | undefined {
    return this.#activeStep?.awaitedShard;
  }

  onConfirmation(confirmation: CopyConfirmation): void {
    this.#step?.confirmations.add(confirmation);
  }

  /** Forgets all confirmations, including those that are still on their way. */
  restart(): void {
    this.#step = undefined;
  }

  /** A step that has not been checked for a while belongs to a change that was given up. */
  get #activeStep(): Step | undefined {
    const oldest = this.#options.confirmations.clock.now() - CONFIRMATION_LIFETIME_MS;
    return this.#step !== undefined && this.#step.lastCheckedAt >= oldest ? this.#step : undefined;
  }

  /** Continues the active step if its confirmations serve `purpose`, and otherwise begins a step at `index`. */
  #beginOrContinueStep(index: number, purpose: CopyRequest['purpose']): Step {
    const { confirmations: options } = this.#options;
    const lastCheckedAt = options.clock.now();
    const active = this.#activeStep;
    // The confirmations for a last copy suffice for any other change in the queue.
    const isUsable = active !== undefined && (purpose === 'removal' || active.confirmations.purpose === purpose);
    const step = isUsable ? active : { confirmations: new Confirmations(options, purpose), index };
    this.#step = { ...step, lastCheckedAt };
    return this.#step;
  }
}

/**
 * Returns whether the change keeps only one of several voters. That voter has the *last copy*, and must scrub it before
 * it confirms, because old data may have damage that nothing has read yet. A promoted learner needs no scrub, because
 * it has usually just received a snapshot. A learner that stays does not count, because it may have no data at all.
 */
function leavesOneOldVoter({ voters, isJoint }: RaftConfiguration, next: RaftConfiguration): boolean {
  return !isJoint && voters.length > 1 && next.voters.length === 1 && next.voters.every((id) => voters.includes(id));
}
