import type { Clock, Timer } from '../base/clock.js';

// SAFETY: a process pause is not evidence of a peer's failure (safety rule 8).
// Claim:   messages that arrived during a pause are processed before any timeout can act on a peer's silence.
// Why:     each timer callback causes one tick, however many were missed. After a pause, the tick is deferred by two
//          event-loop iterations, in which the sockets are polled and their messages are processed. The tick is also
//          flagged as `afterPause`. The Raft core then neither campaigns nor runs check-quorum, and no write is
//          considered stalled, because its completion may not have been processed yet.
// Tested:  test/host/pulse.test.ts, test/kv/faults.test.ts
/** The node's tick timer, with pause detection. */
export class Pulse {
  readonly #clock: Clock;
  readonly #tickMs: number;
  readonly #gapMsMax: number;
  readonly #tick: (now: number, afterPause: boolean) => void;
  #timer: Timer | null = null;
  #last = 0;
  #running = false;

  /** @param pauseThresholdMs - A tick that is late by more than this indicates that the process was paused. */
  constructor(clock: Clock, tickMs: number, gapMsMax: number, tick: (now: number, afterPause: boolean) => void) {
    this.#clock = clock;
    this.#tickMs = tickMs;
    this.#gapMsMax = gapMsMax;
    this.#tick = tick;
  }

  start(): void {
    this.#running = true;
    this.#last = this.#clock.now();
    this.#arm();
  }

  stop(): void {
    this.#running = false;
    this.#timer?.cancel();
  }

  #arm(): void {
    this.#timer = this.#clock.after(this.#tickMs, () => this.#beat());
  }

  #beat(): void {
    if (!this.#running) return;
    const now = this.#clock.now();
    const gap = now - this.#last - this.#tickMs;
    this.#last = now;
    this.#arm();
    if (gap <= this.#gapMsMax) this.#tick(now, false);
    else this.#clock.endOfTurn(() => this.#clock.endOfTurn(() => this.#running && this.#tick(this.#clock.now(), true)));
  }
}
