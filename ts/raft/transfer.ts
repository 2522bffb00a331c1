import { HEALTH, type Health, type ReplicaId } from './messages.js';
import type { Progress } from './progress.js';
import type { RaftLog } from './raft-log.js';

/** The maximum backoff, as a multiple of the transfer timeout. */
const BACKOFF_TIMEOUTS_MAX = 32;

// SAFETY: leadership transfer (Raft thesis, §3.10).
// Claim:   a transfer may complete late or fail, but it cannot violate safety.
// Why:     the transferee wins an ordinary election in a new term, with durable votes and an up-to-date log. The only
//          difference is that voters respond even though the leader is alive (`VoteRequest.isTransfer`), which is
//          harmless because that leader requested the election.
// Tested:  transcripts/leadership-transfer*.txt; leadership-transfer.test.ts; random.test.ts, which transfers
//          leadership under random faults.
//
// A transfer is also designed to leave no client unsure whether its write was applied. The multi-Raft layer holds new
// requests during the transfer. The leader sends `timeoutNow` only when its whole log is committed and locally durable,
// so that it can respond to those writes, and it rejects proposals from then on. It waits for its own disk for at most
// half the timeout.
//
// If the transferee does not take over within an election timeout, the leader aborts the transfer and resumes, or steps
// down if it has been removed. Because each attempt delays requests, the backoff doubles after every failure.
/** The state of a leader's transfer attempts: the transferee, the timeout and the retry backoff. */
export class LeadershipTransfer {
  readonly #timeoutTicks: number;
  // The wait after the last failed attempt. It starts at half the timeout, because `abort` doubles it first.
  #backoffTicks: number;
  #transferee: ReplicaId = 0;
  #lastFailedTransferee: ReplicaId = 0;
  #diskStalled = false;
  #elapsed = 0; // Ticks since the last attempt started or was aborted.
  #timeoutNowDue = false;
  #sentTimeoutNow = false;

  /** @param timeoutTicks - The time limit of one attempt, and also the backoff after the first failure. */
  constructor(timeoutTicks: number) {
    this.#timeoutTicks = timeoutTicks;
    this.#backoffTicks = timeoutTicks / 2;
    // The first attempt need not wait for a backoff.
    this.#elapsed = timeoutTicks;
  }

  /** The target of the transfer in progress, or zero if there is none. */
  get transferee(): ReplicaId {
    return this.#transferee;
  }

  get sentTimeoutNow(): boolean {
    return this.#sentTimeoutNow;
  }

  get backoffElapsed(): boolean {
    return this.#elapsed >= this.#backoffTicks;
  }

  /** @param diskStalled - If true, the transfer does not wait for entries to become durable on the leader. */
  begin(transferee: ReplicaId, diskStalled: boolean): void {
    this.#transferee = transferee;
    this.#diskStalled = diskStalled;
    this.#elapsed = 0;
    this.#sentTimeoutNow = false;
    this.#timeoutNowDue = true;
  }

  /** Ends a failed attempt, and doubles the backoff. */
  abort(): void {
    this.#lastFailedTransferee = this.#transferee;
    this.#transferee = 0;
    this.#sentTimeoutNow = false;
    this.#elapsed = 0;
    this.#backoffTicks = Math.min(2 * this.#backoffTicks, BACKOFF_TIMEOUTS_MAX * this.#timeoutTicks);
  }

  tick(): void {
    this.#elapsed += 1;
    this.#timeoutNowDue = true; // Resend `timeoutNow` on every tick, in case it was lost.
    if (this.#transferee !== 0 && this.#elapsed >= this.#timeoutTicks) this.abort();
  }

  /** Returns whether `timeoutNow` should be sent now, and if so records it as sent. True at most once per tick. */
  takeTimeoutNow(transferee: Progress, log: RaftLog): boolean {
    if (!this.#timeoutNowDue || transferee.match < log.last) return false;
    const waitForLocalDisk = !this.#diskStalled && 2 * this.#elapsed < this.#timeoutTicks;
    // The whole log must be committed, and also durable locally while the leader still waits for its disk.
    if (Math.min(log.commit, waitForLocalDisk ? log.durable : log.last) < log.last) return false;
    this.#timeoutNowDue = false;
    this.#sentTimeoutNow = true;
    return true;
  }

  /**
   * Returns the best eligible follower, or zero if there is none. The transferee of the last failed attempt ranks last.
   * The others rank by disk health, and then by match index.
   *
   * @param worstHealth - The worst health that the transferee may have. `HEALTH` lists the values from best to worst.
   */
  choose(followers: Iterable<Progress>, worstHealth: Health, isEligible: (follower: Progress) => boolean): ReplicaId {
    let best: Progress | null = null;
    for (const follower of followers) {
      if (HEALTH.indexOf(follower.health) > HEALTH.indexOf(worstHealth) || !isEligible(follower)) continue;
      if (best === null || this.#isBetter(follower, best)) best = follower;
    }
    return best?.id ?? 0;
  }

  #isBetter(a: Progress, b: Progress): boolean {
    if (a.id === this.#lastFailedTransferee || b.id === this.#lastFailedTransferee)
      return b.id === this.#lastFailedTransferee;
    const healthAdvantage = HEALTH.indexOf(b.health) - HEALTH.indexOf(a.health);
    return healthAdvantage === 0 ? a.match > b.match : healthAdvantage > 0;
  }
}
