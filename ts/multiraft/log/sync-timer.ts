import type { Clock } from '../../base/clock.js';

/** Measures how long log entries take to become durable on this node, for one submission to the WAL at a time. */
export class SyncTimer {
  readonly #clock: Clock;
  #timed: { readonly walSeq: number; readonly submittedAt: number } | undefined;
  #shortestMs: number | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  onSubmitted(walSeq: number): void {
    this.#timed ??= { walSeq, submittedAt: this.#clock.now() };
  }

  onDurable(durableSeq: number): void {
    if (this.#timed === undefined || this.#timed.walSeq > durableSeq) return;
    const ms = this.#clock.now() - this.#timed.submittedAt;
    this.#shortestMs = Math.min(ms, this.#shortestMs ?? ms);
    this.#timed = undefined;
  }

  /** Returns the shortest time since the last call, or undefined if nothing has become durable. */
  takeShortestMs(): number | undefined {
    const ms = this.#shortestMs;
    this.#shortestMs = undefined;
    return ms;
  }
}
