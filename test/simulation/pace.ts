import type { VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { Finding } from './watch.js';

const LOOK_MS = 20;
/** Ends a run that makes no progress in virtual time. It is far above what any sound run needs. */
const EVENTS_MAX = 20_000_000;

/** Lets virtual time go on, and promises settle between its events. */
export class Pace {
  readonly #time: VirtualTime;
  readonly #check: () => void;
  readonly #patienceMs: number;
  readonly #tasks: (() => Promise<void>)[] = [];
  #settles = false;

  /** @param check - called after every event; what it throws ends the run */
  constructor(time: VirtualTime, check: () => void, patienceMs: number) {
    this.#time = time;
    this.#check = check;
    this.#patienceMs = patienceMs;
  }

  /** Promises may have been settled: what waits for them has to run. */
  readonly settle = (): void => {
    this.#settles = true;
  };

  /** Done before time goes on. */
  task(run: () => Promise<void>): void {
    this.#tasks.push(run);
  }

  async pass(ms: number): Promise<void> {
    const end = this.#time.now() + ms;
    while (this.#time.next <= end) await this.#stepTo(end);
  }

  /** @throws Finding (rejects) when it does not come about */
  async until(what: string, is: () => boolean): Promise<void> {
    const end = this.#time.now() + this.#patienceMs;
    while (!is()) {
      if (this.#time.now() > end)
        throw new Finding('Liveness', `not within ${this.#patienceMs} ms of fair weather: ${what}`);
      await this.#stepTo(this.#time.now() + LOOK_MS);
    }
  }

  /** Events up to `end`, or to the first one that may have settled a promise: most do not. */
  async #stepTo(end: number): Promise<void> {
    const time = this.#time;
    while (time.next <= end) {
      time.step();
      if (time.events > EVENTS_MAX) throw new Finding('Liveness', `the run did not end within ${EVENTS_MAX} events`);
      this.#check();
      if (this.#settles || this.#tasks.length > 0) break;
    }
    if (time.next > end) time.runTo(end);
    while (this.#settles || this.#tasks.length > 0) {
      this.#settles = false;
      const task = this.#tasks.shift();
      if (task !== undefined) await task();
      await settled();
    }
    this.#check();
  }
}

/** Everything that promises have to do is done. */
export function settled(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
