import type { Clock } from '../../base/clock.js';

/** The most terms that a replica can have missed while it was down: 49 days of one election per millisecond. */
const TERM_JUMP_MAX = 2 ** 32;

// SAFETY: messages with implausibly high terms are refused. Terms are durable, so a group that entered the highest
// possible term could never elect a leader again.
// Claim:   a correct replica is never refused for its term, and no single message can exhaust the remaining terms.
// Why:     a term starts when a replica campaigns, which happens once per election timeout (at least 10 ms) or on a
//          leadership transfer. Even seven replicas that never win start less than one term per millisecond. A running
//          replica thus sees at most one new term per elapsed millisecond. A replica that was down has missed at most
//          `TERM_JUMP_MAX` terms, which is over a century of elections with a one-second election timeout.
// Assumes: the clock is monotonic. The downtime before a start is unknown, so each process start allows a jump of
//          `TERM_JUMP_MAX`. An attacker with peer credentials would need two million restarts to exhaust the 2^53
//          terms.
// Tested:  test/unit/multiraft/term-guard.test.ts, test/unit/kv/hostile-peer.test.ts
/** Bounds how far a group's term can have risen, using a token bucket that refills by one term per millisecond. */
export class TermGuard {
  readonly #clock: Clock;
  readonly #term: () => number;
  #allowance = TERM_JUMP_MAX;
  #lastTerm: number;
  #lastCheckAt: number;

  /** @param term - Returns the replica's current term. */
  constructor(clock: Clock, term: () => number) {
    this.#clock = clock;
    this.#term = term;
    this.#lastTerm = term();
    this.#lastCheckAt = clock.now();
  }

  /** Returns whether a correct replica can have reached `term`. */
  isPlausible(term: number): boolean {
    const currentTerm = this.#term();
    if (term <= currentTerm) return true;
    const now = this.#clock.now();
    const elapsedMs = Math.max(0, now - this.#lastCheckAt);
    this.#allowance = Math.min(TERM_JUMP_MAX, this.#allowance - (currentTerm - this.#lastTerm) + elapsedMs);
    this.#lastTerm = currentTerm;
    this.#lastCheckAt = now;
    return term - currentTerm <= this.#allowance;
  }
}
