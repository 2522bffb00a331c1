// Group commit for stores that do not batch concurrent requests themselves.

interface PendingRequest<A, R> {
  readonly request: A;
  readonly resolve: (result: R) => void;
  readonly reject: (error: unknown) => void;
}

/** Executes a batch, and returns the results in request order. */
export type BatchHandler<A, R> = (requests: readonly A[]) => Promise<readonly R[]>;

/**
 * Queues requests and passes them to the store in batches.
 *
 * A batch starts at the end of the event-loop turn, so it includes all requests of that turn. Requests that arrive
 * while a batch is running go into the next one.
 */
export class Batcher<A, R> {
  readonly #handler: BatchHandler<A, R>;
  #queue: PendingRequest<A, R>[] = [];
  #scheduled = false;

  constructor(handler: BatchHandler<A, R>) {
    this.#handler = handler;
  }

  submit(request: A): Promise<R> {
    return new Promise((resolve, reject) => {
      this.#queue.push({ request, resolve, reject });
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#scheduled || this.#queue.length === 0) return;
    this.#scheduled = true;
    setImmediate(() => void this.#flush());
  }

  async #flush(): Promise<void> {
    const batch = this.#queue;
    this.#queue = [];
    try {
      const results = await this.#handler(batch.map(({ request }) => request));
      for (let i = 0; i < batch.length; i++) batch[i]?.resolve(results[i] as R);
    } catch (error) {
      for (const { reject } of batch) reject(error);
    }
    this.#scheduled = false;
    this.#schedule();
  }
}
