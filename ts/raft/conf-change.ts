import type { CatchUpLimiter } from './catch-up-limiter.js';
import type { Configuration, Members } from './configuration.js';
import type { ReplicaId } from './messages.js';
import type { Progress } from './progress.js';
import type { ProgressTracker } from './progress-tracker.js';
import { Majority } from './quorum.js';
import type { RaftLog } from './raft-log.js';

/**
 * The reason why a configuration change cannot start.
 *
 * - pending: the previous change is incomplete, or the leader has not yet committed an entry in its term. Retry later.
 * - behind: a new voter is not a learner yet, or has not caught up. Retry later.
 * - no-quorum: fewer than a majority of the target voters are reachable.
 */
export type ConfChangeRejection = 'pending' | 'behind' | 'no-quorum';

/** The leader state that determines whether a configuration change may start. */
export interface ConfChangeContext {
  readonly id: ReplicaId;
  readonly log: RaftLog;
  readonly followers: ProgressTracker;
  readonly catchUpLimiter: CatchUpLimiter;
  /** Whether an entry of the leader's term is committed. */
  readonly hasCommittedInTerm: boolean;
}

// SAFETY: a leader starts a change only if no other is in progress, and only after it has committed an entry in its own
// term. This is Ongaro's 2015 correction to §4.1 of the Raft thesis; without it, two leaders can each commit a change
// that the other has never seen.
// Claim:   a leader that starts a change has every committed configuration, and changes never overlap.
// Why:     once an entry of its own term is committed, the leader's commit index covers all earlier commits. If the
//          latest configuration in its log is committed and not joint, no newer one can be committed elsewhere.
// Tested:  transcripts/members-rejected-changes.txt, members-new-leader.txt; test/kv/membership.test.ts
/** Returns the first configuration of a change to `target`, or the reason why the change cannot start now. */
export function planConfChange(context: ConfChangeContext, target: Members): Configuration | ConfChangeRejection {
  const { id, log, followers, catchUpLimiter, hasCommittedInTerm } = context;
  const { confs, commit } = log;
  if (!hasCommittedInTerm || confs.index > commit || confs.current.isJoint) return 'pending';
  const newVoters = target.voters.filter((voter) => !confs.current.voters.includes(voter));
  if (!newVoters.every((voter) => isCaughtUp(followers.get(voter), catchUpLimiter))) return 'behind';
  // `reachable` is initially true, so also require that the follower has responded to this leader.
  const isReachable = (voter: ReplicaId) => {
    const follower = followers.get(voter);
    return voter === id || (follower?.reachable === true && follower.positionKnown);
  };
  if (new Majority(target.voters).voteResult(isReachable) !== 'won') return 'no-quorum';
  return confs.current.transitionTo(target);
}

/** Returns whether a follower is reachable, accepts appends, and is close to the end of the leader's log. */
export function isCaughtUp(follower: Progress | undefined, catchUpLimiter: CatchUpLimiter): boolean {
  return follower?.state === 'replicate' && follower.reachable && !catchUpLimiter.isFarBehind(follower.match);
}

/** Returns the configuration that leaves the joint one, once that is committed, and null otherwise. */
export function planLeaveJoint({ confs, commit }: RaftLog): Configuration | null {
  return confs.current.isJoint && confs.index <= commit ? confs.current.leaveJoint() : null;
}

/** Returns whether the latest configuration is committed and does not have `id` as a voter. */
export function isRemoved({ confs, commit }: RaftLog, id: ReplicaId): boolean {
  return confs.index <= commit && !confs.current.isVoter(id);
}
