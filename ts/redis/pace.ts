import type { Clock } from '../base/clock.js';

const SLICE_MS = 4;

/** The share of a door in each turn of the event loop, which also sends the heartbeats. Work of a size that clients choose asks here. */
export class Pace {
  readonly #clock: Clock;
  readonly #waiting = new Set<() => void>();
  /** Of this turn's slice; undefined until somebody asks. */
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

  /** Calls it once, in a slice of those that wait, behind the others. */
  later(work: () => void): void {
    this.#waiting.add(work);
    this.#awaitTurn();
  }

  /** Resolves when there is time for a small piece of work. */
  room(): Promise<void> {
    return this.isSpent ? new Promise((resolve) => this.later(resolve)) : Promise.resolve();
  }

  /** In as many slices as it takes. @param visit - does not throw */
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
