import type { Clock } from '../../base/clock.js';
import type { FairShare } from '../../kv/auth/quota.js';

const SLICE_MS = 4;

/** A restricted user: its fair share, or its name if the work is for a command on another thread. */
type User = FairShare | string;

/**
 * Limits the time that the Redis server uses in each event-loop turn, so that it cannot delay Raft heartbeats. Any work
 * that a client can make arbitrarily large must go through this class. Users are served round-robin, so a user gains
 * no time by opening more connections. Work without a `user` is that of the administrators and of the listener itself.
 */
export class TimeSlicer {
  readonly #clock: Clock;
  /** The work that waits for a later slice, by user. The first user is served next. */
  readonly #deferred = new Map<User | undefined, Set<() => void>>();
  /** The end of the current time slice, or undefined if none has started. */
  #sliceEnd: number | undefined;
  #isTurnEndScheduled = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** True if the current time slice is used up. Starts a slice if none has started. */
  get isExhausted(): boolean {
    const now = this.#clock.now();
    this.#sliceEnd ??= now + SLICE_MS;
    this.#scheduleTurnEnd();
    return now > this.#sliceEnd;
  }

  /** Runs `work` once in a later time slice, after the user's earlier work. */
  defer(work: () => void, user?: User): void {
    const queue = this.#deferred.get(user);
    if (queue === undefined) this.#deferred.set(user, new Set<() => void>().add(work));
    else queue.add(work);
    this.#scheduleTurnEnd();
  }

  /** Resolves when the time slice has room for a small piece of work. */
  waitForTime(): Promise<void> {
    return this.isExhausted ? new Promise((resolve) => this.defer(resolve)) : Promise.resolve();
  }

  /** Calls `step` within a time slice. `step` must report a failure through its promise. */
  run<T>(step: () => Promise<T>, user: FairShare | undefined): Promise<T> {
    return this.isExhausted ? new Promise((resolve) => this.defer(() => resolve(step()), user)) : step();
  }

  /** Visits all items, using as many time slices as necessary. `visit` must not throw. */
  forEach<T>(items: IterableIterator<T>, visit: (item: T) => void, user?: User): Promise<void> {
    return new Promise((resolve) => {
      let next = items.next();
      const work = (): void => {
        for (; !next.done && !this.isExhausted; next = items.next()) visit(next.value);
        if (next.done) resolve();
        else this.defer(work, user);
      };
      work();
    });
  }

  /** Runs one piece of each user's work in rotation, until the slice is used up. */
  #runDeferred(): void {
    for (const [user, queue] of this.#deferred) {
      for (const work of queue) {
        if (this.isExhausted) return;
        queue.delete(work);
        work();
        if (this.#deferred.size > 1) break;
      }
      this.#deferred.delete(user);
      if (queue.size > 0) this.#deferred.set(user, queue);
    }
  }

  #scheduleTurnEnd(): void {
    if (this.#isTurnEndScheduled) return;
    this.#isTurnEndScheduled = true;
    // `#sliceEnd` is reset twice: first to give the deferred work a fresh slice, and then to give the next turn one.
    this.#clock.endOfTurn(() => {
      this.#sliceEnd = undefined;
      this.#runDeferred();
      this.#sliceEnd = undefined;
      this.#isTurnEndScheduled = false;
      if (this.#deferred.size > 0) this.#scheduleTurnEnd();
    });
  }
}
