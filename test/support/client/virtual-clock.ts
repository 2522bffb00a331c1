// A `Clock` for client tests. Time advances only when the test calls `advance`. A turn is one iteration of the event
// loop: the client collects the calls of a turn and sends them from an `endOfTurn` callback.
import type { Clock, Timer } from '../../../ts/base/clock.js';

interface PendingTimer {
  readonly dueAt: number;
  /** The creation order, which breaks ties between timers that are due at the same time. */
  readonly order: number;
  readonly callback: () => void;
}

export class VirtualClock implements Clock {
  #now = 0;
  #nextOrder = 0;
  #timers = new Set<PendingTimer>();
  #endOfTurnCallbacks: (() => void)[] = [];

  now(): number {
    return this.#now;
  }

  after(ms: number, callback: () => void): Timer {
    const timer = { dueAt: this.#now + ms, order: this.#nextOrder++, callback };
    this.#timers.add(timer);
    return { cancel: () => this.#timers.delete(timer) };
  }

  endOfTurn(callback: () => void): void {
    this.#endOfTurnCallbacks.push(callback);
  }

  get timerCount(): number {
    return this.#timers.size;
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
    const end = this.#now + ms;
    await this.runUntilIdle();
    for (let next = this.#nextDueTimer(end); next !== undefined; next = this.#nextDueTimer(end)) {
      this.#timers.delete(next);
      this.#now = Math.max(this.#now, next.dueAt);
      next.callback();
      await this.runUntilIdle();
    }
    this.#now = end;
  }

  #nextDueTimer(end: number): PendingTimer | undefined {
    let next: PendingTimer | undefined;
    for (const timer of this.#timers) {
      if (timer.dueAt > end) continue;
      if (next === undefined || timer.dueAt < next.dueAt || (timer.dueAt === next.dueAt && timer.order < next.order))
        next = timer;
    }
    return next;
  }
}
