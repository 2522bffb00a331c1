import { invariant } from '../../base/invariant.js';
import { deleteKeys } from '../../base/objects.js';
import type { Heartbeat, Message, ReplicaId } from '../../raft/messages.js';
import type { CoalescingTimer } from '../coalescing-timer.js';

/**
 * A heartbeat is delayed by this value times the number of active groups, and by at most one tick. The delay grows
 * because each group appends less often when more groups share the load.
 */
const DELAY_PER_GROUP_MS = 5;
const NO_MESSAGES: readonly Message[] = [];

interface FollowerState {
  /** The term and ReadIndex round of the last message sent to this follower. */
  term: number;
  /** The heartbeat that is being held back. A newer one replaces it. */
  delayed: Heartbeat | null;
}

/**
 * Delays heartbeats that carry only a new commit index, until another message to that follower carries it or a short
 * timer fires. Under load, each append carries the commit index of the previous one, which halves the number of
 * messages.
 *
 * SAFETY: a delayed heartbeat is equivalent to one that the network delivers late or drops.
 * Claim:   no heartbeat is delayed by more than `DELAY_PER_GROUP_MS` or one tick, whichever is longer.
 * Why:     the first heartbeat of a term or of a ReadIndex round is sent at once, as are all other messages. A follower
 *          needs the commit index only to apply entries, which it defers anyway, and an election timeout is at least
 *          ten ticks.
 * Assumes: every append and heartbeat carries the latest commit index, so a message that supersedes the delayed one
 *          loses no information.
 * Tested:  test/unit/multiraft/commit-piggyback.test.ts
 */
export class CommitPiggyback {
  readonly #timer: CoalescingTimer;
  readonly #delayMsMax: number;
  readonly #scheduleReplica: () => void;
  readonly #followers = new Map<ReplicaId, FollowerState>();
  /** True if the delay has ended, and `takeDue` has not been called since. */
  #isDue = false;

  /**
   * @param timer - Shared by all groups of the node, so that their delayed heartbeats are sent together.
   * @param scheduleReplica - Schedules the replica to run in the event loop, where it calls `takeDue`.
   */
  constructor(timer: CoalescingTimer, tickMs: number, scheduleReplica: () => void) {
    this.#timer = timer;
    this.#delayMsMax = Math.max(DELAY_PER_GROUP_MS, tickMs);
    this.#scheduleReplica = scheduleReplica;
  }

  /** Returns the messages to send now, and holds back the heartbeats that can be delayed. */
  filterOutgoing(messages: readonly Message[]): readonly Message[] {
    if (!messages.some((message) => message.type === 'heartbeat')) {
      for (const message of messages) this.#onSent(message);
      return messages;
    }
    return messages.filter((message) => {
      if (message.type === 'heartbeat' && this.#tryDelay(message)) return false;
      this.#onSent(message);
      return true;
    });
  }

  /** Ends the delay, so that the delayed heartbeats are sent when the replica next runs. */
  readonly flushSoon = (): void => {
    this.#isDue = true;
    this.#scheduleReplica();
  };

  /** Removes and returns the heartbeats whose delay has ended. */
  takeDue(): readonly Message[] {
    if (!this.#isDue) return NO_MESSAGES;
    this.#isDue = false;
    const due: Message[] = [];
    for (const follower of this.#followers.values()) {
      if (follower.delayed !== null) due.push(follower.delayed);
      follower.delayed = null;
    }
    return due;
  }

  forgetFollowers(isRemoved: (id: number) => boolean): void {
    deleteKeys(isRemoved, this.#followers);
  }

  stop(): void {
    this.#timer.cancel(this.flushSoon);
  }

  #tryDelay(message: Heartbeat): boolean {
    const follower = this.#followers.get(message.to);
    if (follower === undefined || follower.term !== message.term) return false;
    follower.delayed = message;
    // `lastBatchSize`, the number of groups for which the timer last fired, estimates the number of active groups.
    this.#timer.schedule(
      this.flushSoon,
      Math.min(DELAY_PER_GROUP_MS * Math.max(1, this.#timer.lastBatchSize), this.#delayMsMax),
    );
    return true;
  }

  #onSent(message: Message): void {
    if (message.type !== 'append' && message.type !== 'heartbeat') return;
    const follower = this.#followers.get(message.to);
    if (follower === undefined)
      this.#followers.set(message.to, { term: message.term, delayed: null });
    else {
      const { delayed } = follower;
      invariant(
        delayed?.term !== message.term || delayed.commit <= message.commit,
        'a message must carry the commit index of the heartbeat that it supersedes: commit, delayed',
        message.commit,
        delayed?.commit,
      );
      follower.term = message.term;
      follower.delayed = null;
    }
  }
}
