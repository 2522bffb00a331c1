import type { Clock, Timer } from '../base/clock.js';

const START_UNIX_MS = Date.UTC(2030, 0, 1);

interface ScheduledEvent extends Timer {
  readonly dueAt: number;
  readonly sequence: number;
  run: (() => void) | null; // null if cancelled
}

/**
 * A discrete-event scheduler whose time advances only when the caller steps it. Events run in order of due time, and
 * then in the order in which they were scheduled.
 */
export class VirtualTime {
  /** The number of events that have run. Cancelled events are not counted. */
  eventsRun = 0;
  #now = 0;
  #nextSequence = 0;
  #heap: ScheduledEvent[] = []; // a binary min-heap

  now(): number {
    return this.#now;
  }

  /** Returns the reading of a correct wall clock. */
  unixMs(): number {
    return START_UNIX_MS + Math.floor(this.#now);
  }

  /** The due time of the earliest event, which may be a cancelled one. Infinity if there is none. */
  get nextDueAt(): number {
    return this.#heap[0]?.dueAt ?? Number.POSITIVE_INFINITY;
  }

  /** The number of events that have neither run nor been cancelled. */
  get pendingEvents(): number {
    return this.#heap.filter((event) => event.run !== null).length;
  }

  at(time: number, run: () => void): Timer {
    const heap = this.#heap;
    const event: ScheduledEvent = {
      dueAt: Math.max(time, this.#now),
      sequence: this.#nextSequence++,
      run,
      cancel: () => {
        event.run = null;
      },
    };
    let i = heap.push(event) - 1;
    while (i > 0) {
      const parent = (i - 1) >> 1;
      const parentEvent = heap[parent];
      if (parentEvent === undefined || !isEarlier(event, parentEvent)) break;
      heap[i] = parentEvent;
      i = parent;
    }
    heap[i] = event;
    return event;
  }

  /** Advances time to the earliest event and runs it, unless it was cancelled. Returns false if there is no event. */
  step(): boolean {
    const event = this.#pop();
    if (event === undefined) return false;
    this.#now = event.dueAt;
    const { run } = event;
    if (run === null) return true;
    this.eventsRun++;
    run();
    return true;
  }

  runTo(time: number): void {
    while (this.nextDueAt <= time) this.step();
    this.#now = Math.max(this.#now, time);
  }

  #pop(): ScheduledEvent | undefined {
    const heap = this.#heap;
    const first = heap[0];
    const last = heap.pop();
    if (first === undefined || last === undefined || heap.length === 0) return first;
    let i = 0;
    for (;;) {
      let child = 2 * i + 1;
      const left = heap[child];
      const right = heap[child + 1];
      if (left === undefined) break;
      if (right !== undefined && isEarlier(right, left)) child++;
      const earliestChild = heap[child];
      if (earliestChild === undefined || !isEarlier(earliestChild, last)) break;
      heap[i] = earliestChild;
      i = child;
    }
    heap[i] = last;
    return first;
  }
}

function isEarlier(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.dueAt < b.dueAt || (a.dueAt === b.dueAt && a.sequence < b.sequence);
}

/**
 * The phases of an event-loop iteration, in libuv's order: timers, I/O callbacks (`poll`) and `setImmediate` callbacks
 * (`endOfTurn`). After a pause, deferred callbacks run in this order.
 */
const PHASES = ['timer', 'poll', 'endOfTurn'] as const;
type Phase = (typeof PHASES)[number];

/**
 * The clock and event loop of one simulated process. The clock can drift or jump ahead of the shared `VirtualTime`, and
 * the process can be paused or ended.
 */
export class ProcessClock implements Clock {
  /** Called before every callback of this process. */
  beforeCallback: (() => void) | null = null;
  readonly #time: VirtualTime;
  readonly #rate: number;
  #offsetMs = 0;
  #deferred: Record<Phase, (() => void)[]> | null = null; // non-null while paused
  #ended = false;

  /** @param rate - The clock's speed relative to virtual time. */
  constructor(time: VirtualTime, rate = 1) {
    this.#time = time;
    this.#rate = rate;
  }

  get ended(): boolean {
    return this.#ended;
  }

  get paused(): boolean {
    return this.#deferred !== null;
  }

  now(): number {
    return this.#time.now() * this.#rate + this.#offsetMs;
  }

  after(ms: number, run: () => void): Timer {
    let cancelled = false; // needed because a timer can be cancelled after a pause has deferred it
    const event = this.#time.at(this.#time.now() + ms / this.#rate, () =>
      this.#run('timer', () => {
        if (!cancelled) run();
      }),
    );
    return {
      cancel: () => {
        cancelled = true;
        event.cancel();
      },
    };
  }

  /** Runs a callback at the end of this event-loop iteration, like `setImmediate`. */
  endOfTurn(run: () => void): void {
    this.#time.at(this.#time.now(), () => this.#run('endOfTurn', run));
  }

  /** Runs an I/O callback, as in libuv's poll phase: now, or on resume if the process is paused. */
  poll(run: () => void): void {
    this.#run('poll', run);
  }

  /**
   * Moves the clock forward. Existing timers keep their virtual due time, so they fire late by this clock, as after a
   * machine suspend.
   */
  jump(ms: number): void {
    this.#offsetMs += ms;
  }

  /** Defers all callbacks until `resume`. */
  pause(): void {
    this.#deferred ??= { timer: [], poll: [], endOfTurn: [] };
  }

  resume(): void {
    const deferred = this.#deferred;
    this.#deferred = null;
    if (deferred === null) return;
    for (const phase of PHASES) for (const run of deferred[phase]) this.#run(phase, run);
  }

  /** Ends the process. None of its callbacks runs afterwards. */
  end(): void {
    this.#ended = true;
    this.#deferred = null;
  }

  #run(phase: Phase, run: () => void): void {
    if (this.#ended) return;
    if (this.#deferred !== null) {
      this.#deferred[phase].push(run);
      return;
    }
    this.beforeCallback?.();
    run();
  }
}
