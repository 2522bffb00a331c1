import type { Clock } from '../base/clock.js';

const SLICE_MS = 4;

/**
 * Limits the time that the Redis server uses in each event-loop turn, so that it cannot delay Raft heartbeats. All work
 * whose size clients control must go through it.
 */
export class Pace {
  readonly #clock: Clock;
  readonly #waiting = new Set<() => void>();
  /**
   * The end of the current time slice. The slice starts when `isExhausted` is first read, and this is undefined until
   * then.
   */
  #end: number | undefined;
  #isAwaited = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isSpent(): boolean {
    const now = this.#clock.now();
    this.#end ??= now + SLICE_MS;
    this.#awaitTurn();
    return now > this.#end;
  }

  /** Runs `work` once in a later time slice, in FIFO order. */
  later(work: () => void): void {
    this.#waiting.add(work);
    this.#awaitTurn();
  }

  /** Resolves when the time slice has room for a small piece of work. */
  room(): Promise<void> {
    return this.isSpent ? new Promise((resolve) => this.later(resolve)) : Promise.resolve();
  }

  /** Visits all items, using as many time slices as necessary. `visit` must not throw. */
  each<T>(items: IterableIterator<T>, visit: (item: T) => void): Promise<void> {
    return new Promise((resolve) => {
      let next = items.next();
      const work = (): void => {
        for (; !next.done && !this.isSpent; next = items.next()) visit(next.value);
        if (next.done) resolve();
        else this.later(work);
      };
      work();
    });
  }

  #awaitTurn(): void {
    if (this.#isAwaited) return;
    this.#isAwaited = true;
    this.#clock.endOfTurn(() => {
      this.#end = undefined;
      for (const work of this.#waiting) {
        if (this.isSpent) break;
        this.#waiting.delete(work);
        work();
      }
      this.#end = undefined;
      this.#isAwaited = false;
      if (this.#waiting.size > 0) this.#awaitTurn();
    });
  }
}
