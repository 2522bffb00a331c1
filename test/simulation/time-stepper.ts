import type { VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { Violation } from './invariant-checker.js';

/** The longest virtual time between two checks of the condition in `runUntil`. */
const POLL_MS = 20;
/**
 * The limit on the events (timer callbacks) of a run, which ends one that would never finish. It is far above the
 * number in any correct run.
 */
const EVENTS_MAX = 20_000_000;
/** The real event loop runs once in this many events, so that Node reports unhandled rejections and frees memory. */
const EVENTS_PER_REAL_TURN = 1_024;

/** Ends the current wait, because the injected faults have left a state from which no recovery is promised. */
export class RecoveryNotPromised extends Error {}

/** Advances virtual time. As in a real event loop, promise continuations run after each event. */
export class TimeStepper {
  readonly #time: VirtualTime;
  readonly #checkInvariants: () => void;
  readonly #livenessTimeoutMs: number;
  readonly #tasks: (() => Promise<void>)[] = [];

  /** @param check - Called after every event. An exception ends the run. */
  constructor(time: VirtualTime, check: () => void, livenessTimeoutMs: number) {
    this.#time = time;
    this.#checkInvariants = check;
    this.#livenessTimeoutMs = livenessTimeoutMs;
  }

  /** Queues an asynchronous task, which completes before virtual time advances. */
  enqueueTask(run: () => Promise<void>): void {
    this.#tasks.push(run);
  }

  /** Runs the events of the next `ms` of virtual time. */
  async runFor(ms: number): Promise<void> {
    const time = this.#time;
    const end = time.now() + ms;
    await drainMicrotasks();
    await this.#runTasks();
    while (time.nextDueAt <= end) {
      const { eventsRun } = time;
      time.step();
      if (time.eventsRun === eventsRun) continue; // the event was cancelled
      if (eventsRun > EVENTS_MAX) throw new Violation('Liveness', `the run did not end within ${EVENTS_MAX} events`);
      await (eventsRun % EVENTS_PER_REAL_TURN === 0 ? runRealTurn() : drainMicrotasks());
      this.#checkInvariants();
      if (this.#tasks.length > 0) await this.#runTasks();
    }
    // No event is left before `end`, so this only moves the clock.
    time.runTo(end);
  }

  /**
   * Advances time until `condition` holds. Call it only while no faults are injected: if `livenessTimeoutMs` passes
   * first, it rejects with a liveness `Violation`, or with `RecoveryNotPromised` if `isBeyondPromise` holds then.
   */
  async runUntil(
    description: string | (() => string),
    condition: () => boolean,
    isBeyondPromise = () => false,
  ): Promise<void> {
    const end = this.#time.now() + this.#livenessTimeoutMs;
    while (!condition()) {
      if (this.#time.now() > end) {
        const awaited = typeof description === 'string' ? description : description();
        const message = `timed out after ${this.#livenessTimeoutMs} ms without faults, waiting for ${awaited}`;
        throw isBeyondPromise() ? new RecoveryNotPromised(message) : new Violation('Liveness', message);
      }
      await this.runFor(POLL_MS);
    }
  }

  /** Like `runUntil`, but waits for a promise, and rejects if the promise does. */
  async runUntilSettled(description: string, promise: Promise<void>): Promise<void> {
    let isSettled = false;
    const onSettled = (): void => {
      isSettled = true;
    };
    promise.then(onSettled, onSettled);
    await this.runUntil(description, () => isSettled);
    await promise;
  }

  async #runTasks(): Promise<void> {
    for (let task = this.#tasks.shift(); task !== undefined; task = this.#tasks.shift()) {
      await task();
      await runRealTurn();
      if (this.#tasks.length === 0) this.#checkInvariants();
    }
  }
}

/**
 * Resolves after the pending promise continuations have run. The caller must itself be a promise continuation, because
 * Node then empties the microtask queue before it runs the next `nextTick` callback. This is much cheaper than a turn
 * of the event loop.
 */
function drainMicrotasks(): Promise<void> {
  return new Promise((resolve) => process.nextTick(resolve));
}

/** Resolves after one turn of the real event loop. */
export function runRealTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
