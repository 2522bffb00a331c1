// Group commit for stores that do not batch concurrent requests themselves.

interface Waiter<A, R> {
  readonly asked: A;
  readonly resolve: (answer: R) => void;
  readonly reject: (error: unknown) => void;
}

/** Executes a batch, and returns the results in request order. */
export type Work<A, R> = (asked: readonly A[]) => Promise<readonly R[]>;

/**
 * Queues requests and passes them to the store in batches.
 *
 * A batch starts at the end of the event-loop turn, so it includes all requests of that turn. Requests that arrive
 * while a batch is running go into the next one.
 */
export class Gather<A, R> {
  readonly #work: Work<A, R>;
  #queue: Waiter<A, R>[] = [];
  #scheduled = false;

  constructor(work: Work<A, R>) {
    this.#work = work;
  }

  ask(asked: A): Promise<R> {
    return new Promise((resolve, reject) => {
      this.#queue.push({ asked, resolve, reject });
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#scheduled || this.#queue.length === 0) return;
    this.#scheduled = true;
    setImmediate(() => void this.#run());
  }

  async #run(): Promise<void> {
    const batch = this.#queue;
    this.#queue = [];
    try {
      const answers = await this.#work(batch.map(({ asked }) => asked));
      for (let i = 0; i < batch.length; i++) batch[i]?.resolve(answers[i] as R);
    } catch (error) {
      for (const { reject } of batch) reject(error);
    }
    this.#scheduled = false;
    this.#schedule();
  }
}
