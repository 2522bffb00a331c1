import type { VirtualTime } from '../../ts/simulation/virtual-clock.js';
import { Violation } from './invariant-checker.js';

/** The longest virtual time between two checks of the condition in `runUntil`. */
const POLL_MS = 20;
/**
 * The limit on the events (timer callbacks) of a run, which ends one that would never finish. It is far above the
 * number in any correct run.
 */
const EVENTS_MAX = 20_000_000;

/** Advances virtual time, and runs promise continuations between its events. */
export class TimeStepper {
  readonly #time: VirtualTime;
  readonly #checkInvariants: () => void;
  readonly #livenessTimeoutMs: number;
  readonly #tasks: (() => Promise<void>)[] = [];
  #isDrainRequested = false;

  /** @param check - Called after every event. An exception ends the run. */
  constructor(time: VirtualTime, check: () => void, livenessTimeoutMs: number) {
    this.#time = time;
    this.#checkInvariants = check;
    this.#livenessTimeoutMs = livenessTimeoutMs;
  }

  /**
   * Makes pending promise continuations run before the next event. Code that may have resolved a promise must call this
   * function.
   */
  readonly requestMicrotaskDrain = (): void => {
    this.#isDrainRequested = true;
  };

  /** Queues an asynchronous task, which completes before virtual time advances. */
  enqueueTask(run: () => Promise<void>): void {
    this.#tasks.push(run);
  }

  async runFor(ms: number): Promise<void> {
    const end = this.#time.now() + ms;
    while (this.#time.nextDueAt <= end) await this.#stepTo(end);
  }

  /**
   * Advances time until `condition` holds. Call it only while no faults are injected: if `livenessTimeoutMs` passes
   * first, it rejects with a liveness `Violation`.
   */
  async runUntil(description: string, condition: () => boolean): Promise<void> {
    const end = this.#time.now() + this.#livenessTimeoutMs;
    while (!condition()) {
      if (this.#time.now() > end)
        throw new Violation(
          'Liveness',
          `timed out after ${this.#livenessTimeoutMs} ms without faults, waiting for ${description}`,
        );
      await this.#stepTo(this.#time.now() + POLL_MS);
    }
  }

  /**
   * Runs events up to the time `end`, but stops early after an event that requests a microtask drain or queues a task.
   * Then runs the queued tasks and drains the microtasks. Draining after every event would be slow, and most events
   * resolve no promise.
   */
  async #stepTo(end: number): Promise<void> {
    const time = this.#time;
    while (time.nextDueAt <= end) {
      time.step();
      if (time.eventsRun > EVENTS_MAX)
        throw new Violation('Liveness', `the run did not end within ${EVENTS_MAX} events`);
      this.#checkInvariants();
      if (this.#isDrainRequested || this.#tasks.length > 0) break;
    }
    // No event is left before `end`, so this only moves the clock.
    if (time.nextDueAt > end) time.runTo(end);
    while (this.#isDrainRequested || this.#tasks.length > 0) {
      this.#isDrainRequested = false;
      const nextTask = this.#tasks.shift();
      if (nextTask !== undefined) await nextTask();
      await drainMicrotasks();
    }
    this.#checkInvariants();
  }
}

/** Resolves after all pending promise continuations have run. */
export function drainMicrotasks(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
