// A `Clock` for client tests. Time advances only when the test calls `advance`. A turn is one iteration of the event
// loop: the client collects the calls of a turn and sends them from an `endOfTurn` callback.
import type { Clock, Timer } from '../../../ts/base/clock.js';
import { VirtualTime } from '../../../ts/simulation/virtual-clock.js';

export class VirtualClock implements Clock {
  readonly #time = new VirtualTime();
  readonly #endOfTurnCallbacks: (() => void)[] = [];

  now(): number {
    return this.#time.now();
  }

  after(ms: number, callback: () => void): Timer {
    return this.#time.at(this.now() + ms, callback);
  }

  endOfTurn(callback: () => void): void {
    this.#endOfTurnCallbacks.push(callback);
  }

  get timerCount(): number {
    return this.#time.pendingEvents;
  }

  /** Runs the end-of-turn callbacks once. The requests that they send are then in flight, and have no response yet. */
  async endTurn(): Promise<void> {
    for (const callback of this.#endOfTurnCallbacks.splice(0)) callback();
    await Promise.resolve();
  }

  /** Ends turns until no end-of-turn callback or microtask is pending. Does not advance time. */
  async runUntilIdle(): Promise<void> {
    do {
      for (const callback of this.#endOfTurnCallbacks.splice(0)) callback();
      await new Promise((resolve) => setImmediate(resolve));
    } while (this.#endOfTurnCallbacks.length > 0);
  }

  /** Advances time by `ms`. Timers that become due fire in the order of their due times. */
  async advance(ms: number): Promise<void> {
    const end = this.now() + ms;
    await this.runUntilIdle();
    while (this.#time.nextDueAt <= end) {
      this.#time.step();
      await this.runUntilIdle();
    }
    this.#time.runTo(end);
  }
}
