import { HEALTH, type Health, type ReplicaId } from './messages.js';
import type { Progress } from './progress.js';
import type { RaftLog } from './raft-log.js';

// SAFETY: leadership transfer (Raft thesis, §3.10).
// Claim:   a transfer may complete late or fail, but it cannot violate safety.
// Why:     the transferee wins an ordinary election in a new term, with durable votes and an up-to-date log. The only
//          difference is that voters do not ignore the request while the leader is alive (`VoteRequest.isTransfer`),
//          and that leader asked for the election.
// Tested:  transcripts/hand-over*.txt; hand-over.test.ts; random.test.ts, which transfers leadership under random
//          faults.
//
// A transfer also avoids writes with an unknown outcome. The multi-Raft layer holds new requests during the transfer.
// The leader sends `timeoutNow` only when its whole log is committed and locally durable, so that it can respond to
// those writes, and it rejects proposals from then on. It waits for its own disk for at most half the timeout.
//
// If the transferee does not take over within an election timeout, the leader aborts the transfer and resumes. Because
// each attempt delays requests, the backoff doubles after every failure.
/** The maximum backoff, as a multiple of the transfer timeout. */
const REST_MAX = 32;

/** The state of a leader's transfer attempts: the transferee, the timeout and the retry backoff. */
export class Transfer {
  readonly #ticks: number;
  #rest: number; // The wait after the last failed attempt.
  #to: ReplicaId = 0;
  #tried: ReplicaId = 0;
  #hurry = false;
  #elapsed = 0; // Ticks since the last attempt started or was aborted.
  #callDue = false;
  #called = false;

  /** @param timeoutTicks - The time limit of one attempt, and also the backoff after the first failure. */
  constructor(ticks: number) {
    this.#ticks = ticks;
    this.#rest = ticks / 2;
    this.#elapsed = ticks;
  }

  /** The target of the transfer in progress, or zero if there is none. */
  get to(): ReplicaId {
    return this.#to;
  }

  get called(): boolean {
    return this.#called;
  }

  get rested(): boolean {
    return this.#elapsed >= this.#rest;
  }

  /** @param diskStalled - If true, the transfer does not wait for entries to become durable on the leader. */
  begin(to: ReplicaId, hurry: boolean): void {
    this.#to = to;
    this.#hurry = hurry;
    this.#elapsed = 0;
    this.#called = false;
    this.#callDue = true;
  }

  /** Ends a failed attempt, and doubles the backoff. */
  giveUp(): void {
    this.#tried = this.#to;
    this.#to = 0;
    this.#called = false;
    this.#elapsed = 0;
    this.#rest = Math.min(2 * this.#rest, REST_MAX * this.#ticks);
  }

  tick(): void {
    this.#elapsed += 1;
    this.#callDue = true; // Resend `timeoutNow` on every tick, in case it was lost.
    if (this.#to !== 0 && this.#elapsed >= this.#ticks) this.giveUp();
  }

  /** Returns whether `timeoutNow` should be sent now, and if so records it as sent. True at most once per tick. */
  takeCall(successor: Progress, log: RaftLog): boolean {
    if (!this.#callDue || successor.match < log.last) return false;
    const patient = !this.#hurry && 2 * this.#elapsed < this.#ticks;
    if (Math.min(log.commit, patient ? log.durable : log.last) < log.last) return false;
    this.#callDue = false;
    this.#called = true;
    return true;
  }

  /**
   * Returns the best eligible follower, or zero if there is none. The transferee of the last failed attempt ranks last.
   * The others rank by health, and then by match index.
   *
   * @param minHealth - The worst health that the transferee may have.
   */
  choose(followers: Iterable<Progress>, worst: Health, keepsUp: (follower: Progress) => boolean): ReplicaId {
    let best: Progress | null = null;
    for (const follower of followers) {
      if (HEALTH.indexOf(follower.health) > HEALTH.indexOf(worst) || !keepsUp(follower)) continue;
      if (best === null || this.#isBetter(follower, best)) best = follower;
    }
    return best?.id ?? 0;
  }

  #isBetter(a: Progress, b: Progress): boolean {
    if (a.id === this.#tried || b.id === this.#tried) return b.id === this.#tried;
    const fitter = HEALTH.indexOf(b.health) - HEALTH.indexOf(a.health);
    return fitter === 0 ? a.match > b.match : fitter > 0;
  }
}
