import type { Clock, Timer } from '../base/clock.js';

// SAFETY: a process pause is not evidence of a peer's failure (safety rule 8 in docs/internals/safety-rules.md).
// Claim:   messages that arrived during a pause are processed before any timeout can act on a peer's silence.
// Why:     each timer callback causes one tick, however many were missed. After a pause, the tick is deferred by two
//          event-loop iterations, in which the sockets are polled and their messages are processed. The tick is also
//          flagged as `afterPause`. On such a tick, the Raft core neither campaigns nor runs check-quorum. Nor is a
//          slow disk write reported as stalled, because it may have completed during the pause.
// Tested:  test/multiraft/ticker.test.ts, test/kv/faults.test.ts
/** The node's tick timer, with pause detection. */
export class Ticker {
  readonly #clock: Clock;
  readonly #tickMs: number;
  readonly #pauseThresholdMs: number;
  readonly #tick: (now: number, afterPause: boolean) => void;
  #timer: Timer | null = null;
  #lastFiredAt = 0;
  #running = false;

  /** @param pauseThresholdMs - A tick that is late by more than this indicates that the process was paused. */
  constructor(
    clock: Clock,
    tickMs: number,
    pauseThresholdMs: number,
    tick: (now: number, afterPause: boolean) => void,
  ) {
    this.#clock = clock;
    this.#tickMs = tickMs;
    this.#pauseThresholdMs = pauseThresholdMs;
    this.#tick = tick;
  }

  start(): void {
    this.#running = true;
    this.#lastFiredAt = this.#clock.now();
    this.#scheduleNext();
  }

  stop(): void {
    this.#running = false;
    this.#timer?.cancel();
  }

  #scheduleNext(): void {
    this.#timer = this.#clock.after(this.#tickMs, () => this.#onTimer());
  }

  #onTimer(): void {
    if (!this.#running) return;
    const now = this.#clock.now();
    const lateMs = now - this.#lastFiredAt - this.#tickMs;
    this.#lastFiredAt = now;
    this.#scheduleNext();
    if (lateMs <= this.#pauseThresholdMs) this.#tick(now, /* afterPause */ false);
    else
      this.#clock.endOfTurn(() =>
        this.#clock.endOfTurn(() => this.#running && this.#tick(this.#clock.now(), /* afterPause */ true)),
      );
  }
}
