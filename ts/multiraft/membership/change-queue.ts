import { EraftError } from '../../base/errors.js';
import { META_GROUP } from '../../proto/frame.js';
import { type GroupConf, isJoint, ROLE } from '../../proto/group-conf.js';
import {
  applyChange,
  assertKeepsUndivergedVoter,
  assertNeedsNoDamagedMember,
  type MemberView,
  membersWithRole,
  promoteLearners,
  type RequestedChange,
} from './changes.js';

/** Receives the resulting configuration, or the error that prevented the change. */
type ChangeCallback = (outcome: EraftError | GroupConf) => void;

const PENDING_CHANGES_MAX = 64;
/** The changes that set a value, so that of two with the same type the later one must take effect last. */
const SETTINGS = new Set<RequestedChange['type']>(['voters', 'readLease', 'backup', 'costBudgets', 'limits']);

interface PendingChange {
  readonly change: RequestedChange;
  readonly isWanted: () => boolean;
  readonly done: ChangeCallback;
}

/**
 * The leader's queue of membership changes, which run one at a time. In the meta group, it also promotes learners that
 * have caught up.
 */
export class MembershipChanges {
  readonly #promotesLearners: boolean;
  #queue: PendingChange[] = [];
  #promotionCheckDue = false;
  /**
   * The last configuration found to have no learners. Cached because the check runs often, and for very many groups.
   */
  #confWithoutLearners: GroupConf | null = null;

  /** @param group - A shard's learners are promoted only on request (`PlacementController.#sendMoves`). */
  constructor(group: number) {
    this.#promotesLearners = group === META_GROUP;
  }

  /**
   * Queues a change. Calls `done` when a committed, non-joint configuration satisfies it, or when it fails.
   *
   * @param isWanted - Returns false if the requester has gone. The request is then dropped without a call to `done`,
   *   but a configuration that was already proposed is not undone.
   */
  request(change: RequestedChange, isWanted: () => boolean, done: ChangeCallback): void {
    if (this.#queue.length < PENDING_CHANGES_MAX) this.#queue.push({ change, isWanted, done });
    else
      done(
        new EraftError('ERAFT_OVERLOADED', `too many pending membership changes (the limit is ${PENDING_CHANGES_MAX})`),
      );
  }

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** Schedules a check for learners that have caught up. */
  tick(): void {
    this.#promotionCheckDue = true;
  }

  /**
   * Returns the next configuration to propose, or null if there is none. `conf` must be committed, with no change in
   * progress.
   *
   * @param mayBegin - Returns whether Raft can start a change to `wanted` now. If not, later requests in the queue may
   *   go first.
   */
  next(conf: GroupConf, view: MemberView, mayBegin: (wanted: GroupConf) => boolean): GroupConf | null {
    if (this.#queue.length === 0 && !this.#promotionCheckDue) return null;
    this.#promotionCheckDue = false;
    let toPropose: GroupConf | null = null;
    this.#queue = this.#queue.filter((pending) => {
      if (toPropose !== null) return true;
      if (!pending.isWanted()) return false;
      const result = tryChange(conf, pending, view);
      if (result !== null && result !== conf && mayBegin(result)) toPropose = result;
      // Keep the request queued unless it has finished, which `tryChange` signals by returning `conf` itself.
      return result !== conf;
    });
    if (toPropose !== null) return toPropose;
    if (!this.#promotesLearners || conf === this.#confWithoutLearners) return null;
    const afterPromotion = promoteLearners(conf, view);
    if (afterPromotion !== conf) return afterPromotion;
    const afterJoins = completeJoins(conf, view);
    if (afterJoins !== conf) return afterJoins;
    if (membersWithRole(conf, ROLE.learner).length === 0) this.#confWithoutLearners = conf;
    return null;
  }

  /** Completes the requests that the committed `conf` satisfies, so that a removed leader responds before it stops. */
  completeCommitted(conf: GroupConf, view: MemberView): void {
    if (isJoint(conf)) return;
    const queuedSettings = new Set<RequestedChange['type']>();
    this.#queue = this.#queue.filter(({ change, done }) => {
      const isComplete = !queuedSettings.has(change.type) && isSatisfied(conf, change, view);
      if (isComplete) done(conf);
      else if (SETTINGS.has(change.type)) queuedSettings.add(change.type);
      return !isComplete;
    });
  }

  /** Fails all pending changes. Called when this replica loses leadership. */
  failAll(error: () => EraftError): void {
    for (const { done } of this.#queue.splice(0)) done(error());
  }
}

function isSatisfied(conf: GroupConf, change: RequestedChange, view: MemberView): boolean {
  try {
    return applyChange(conf, change, view) === conf;
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    return false; // `next` reports this error when it tries the change
  }
}

/** Like `applyChange`, but calls `done` and returns `conf` itself if the request has finished, successfully or not. */
function tryChange(conf: GroupConf, { change, done }: PendingChange, view: MemberView): GroupConf | null {
  try {
    const wanted = applyChange(conf, change, view);
    if (wanted === null) return null;
    assertKeepsUndivergedVoter(wanted);
    assertNeedsNoDamagedMember(conf, wanted, view);
    if (wanted === conf) done(conf);
    return wanted;
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    done(error);
    return conf;
  }
}

/** Records that joining nodes have caught up, so that no later leader takes them for abandoned joins. */
function completeJoins(conf: GroupConf, view: MemberView): GroupConf {
  const caughtUp = [...conf.members].filter(([id, { isJoining }]) => isJoining && view.isCaughtUp(id));
  if (caughtUp.length === 0) return conf;
  const joined = caughtUp.map(([id, { isJoining: _, ...member }]) => [id, member] as const);
  return { ...conf, members: new Map([...conf.members, ...joined]) };
}
