import type { VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { Finding } from './watch.js';

const LOOK_MS = 20;
/** Ends a run that makes no progress in virtual time. It is far above the number of events in any correct run. */
const EVENTS_MAX = 20_000_000;

/** Advances virtual time, and runs promise continuations between its events. */
export class Pace {
  readonly #time: VirtualTime;
  readonly #check: () => void;
  readonly #patienceMs: number;
  readonly #tasks: (() => Promise<void>)[] = [];
  #settles = false;

  /** @param check - Called after every event. An exception ends the run. */
  constructor(time: VirtualTime, check: () => void, patienceMs: number) {
    this.#time = time;
    this.#check = check;
    this.#patienceMs = patienceMs;
  }

  /** Signals that a promise may have settled, so that its continuations run before the next event. */
  readonly settle = (): void => {
    this.#settles = true;
  };

  /** Queues an asynchronous task, which completes before virtual time advances. */
  task(run: () => Promise<void>): void {
    this.#tasks.push(run);
  }

  async pass(ms: number): Promise<void> {
    const end = this.#time.now() + ms;
    while (this.#time.nextDueAt <= end) await this.#stepTo(end);
  }

  /** Advances time until `condition` holds. Rejects with a Violation after the liveness timeout. */
  async until(what: string, is: () => boolean): Promise<void> {
    const end = this.#time.now() + this.#patienceMs;
    while (!is()) {
      if (this.#time.now() > end)
        throw new Finding('Liveness', `timed out after ${this.#patienceMs} ms without faults, waiting for ${what}`);
      await this.#stepTo(this.#time.now() + LOOK_MS);
    }
  }

  /** Runs events up to `end`, but stops after one that may have settled a promise. Most events settle none. */
  async #stepTo(end: number): Promise<void> {
    const time = this.#time;
    while (time.nextDueAt <= end) {
      time.step();
      if (time.eventsRun > EVENTS_MAX) throw new Finding('Liveness', `the run did not end within ${EVENTS_MAX} events`);
      this.#check();
      if (this.#settles || this.#tasks.length > 0) break;
    }
    if (time.nextDueAt > end) time.runTo(end);
    while (this.#settles || this.#tasks.length > 0) {
      this.#settles = false;
      const task = this.#tasks.shift();
      if (task !== undefined) await task();
      await settled();
    }
    this.#check();
  }
}

/** Resolves after all pending promise continuations have run. */
export function settled(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
