import type { Clock, Timer } from '../base/clock.js';

interface Event extends Timer {
  readonly at: number;
  readonly order: number;
  run: (() => void) | null; // null if cancelled
}

/**
 * A discrete-event scheduler whose time advances only when the caller steps it. Events run in order of due time, and
 * then in the order in which they were scheduled.
 */
export class VirtualTime {
  /** The number of events that have run. Cancelled events are not counted. */
  events = 0;
  #now = 0;
  #order = 0;
  #events: Event[] = []; // a binary min-heap

  now(): number {
    return this.#now;
  }

  /** The due time of the earliest event, which may be a cancelled one. Infinity if there is none. */
  get next(): number {
    return this.#events[0]?.at ?? Number.POSITIVE_INFINITY;
  }

  at(time: number, run: () => void): Timer {
    const heap = this.#events;
    const event: Event = {
      at: Math.max(time, this.#now),
      order: this.#order++,
      run,
      cancel: () => {
        event.run = null;
      },
    };
    let i = heap.push(event) - 1;
    while (i > 0) {
      const parent = (i - 1) >> 1;
      const above = heap[parent];
      if (above === undefined || !before(event, above)) break;
      heap[i] = above;
      i = parent;
    }
    heap[i] = event;
    return event;
  }

  /** Advances time to the earliest event and runs it. Returns false if there is none. */
  step(): boolean {
    const event = this.#pop();
    if (event === undefined) return false;
    this.#now = event.at;
    const { run } = event;
    if (run === null) return true;
    this.events++;
    run();
    return true;
  }

  runTo(time: number): void {
    while (this.next <= time) this.step();
    this.#now = Math.max(this.#now, time);
  }

  #pop(): Event | undefined {
    const heap = this.#events;
    const first = heap[0];
    const last = heap.pop();
    if (first === undefined || last === undefined || heap.length === 0) return first;
    let i = 0;
    for (;;) {
      let child = 2 * i + 1;
      const left = heap[child];
      const right = heap[child + 1];
      if (left === undefined) break;
      if (right !== undefined && before(right, left)) child++;
      const least = heap[child];
      if (least === undefined || !before(least, last)) break;
      heap[i] = least;
      i = child;
    }
    heap[i] = last;
    return first;
  }
}

function before(a: Event, b: Event): boolean {
  return a.at < b.at || (a.at === b.at && a.order < b.order);
}

/** The order in which libuv's event loop runs pending callbacks after a pause. */
const PHASES = ['timer', 'poll', 'endOfTurn'] as const;
type Phase = (typeof PHASES)[number];

/** The clock of one simulated process. It can drift, jump ahead, pause or end, independently of virtual time. */
export class ProcessClock implements Clock {
  /** Called before every callback of this process. */
  onRun: (() => void) | null = null;
  readonly #time: VirtualTime;
  readonly #rate: number;
  #ahead = 0;
  #held: Record<Phase, (() => void)[]> | null = null; // non-null while paused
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
    return this.#held !== null;
  }

  now(): number {
    return this.#time.now() * this.#rate + this.#ahead;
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

  endOfTurn(run: () => void): void {
    this.#time.at(this.#time.now(), () => this.#run('endOfTurn', run));
  }

  /** Runs an I/O callback now, or on resume if the process is paused. */
  poll(run: () => void): void {
    this.#run('poll', run);
  }

  /**
   * Moves the clock forward. Existing timers keep their virtual due time, so they fire late by this clock, as after a
   * machine suspend.
   */
  jump(ms: number): void {
    this.#ahead += ms;
  }

  /** Defers all callbacks until `resume`. */
  pause(): void {
    this.#held ??= { timer: [], poll: [], endOfTurn: [] };
  }

  resume(): void {
    const held = this.#held;
    this.#held = null;
    if (held === null) return;
    for (const phase of PHASES) for (const run of held[phase]) this.#run(phase, run);
  }

  /** Ends the process. None of its callbacks runs afterwards. */
  end(): void {
    this.#ended = true;
    this.#held = null;
  }

  #run(phase: Phase, run: () => void): void {
    if (this.#ended) return;
    if (this.#held !== null) {
      this.#held[phase].push(run);
      return;
    }
    this.onRun?.();
    run();
  }
}
