// Refuses the writes that a transaction's callback makes without `tx`. They would be repeated by every retry, and would
// remain if the transaction failed.
import { AsyncLocalStorage } from 'node:async_hooks';
import { EraftError } from '../../base/errors.js';

/** One run of a callback. Work that it has started keeps this object after the run has ended. */
export interface CallbackRun {
  isActive: boolean;
}

/** Knows whether the calling code runs on behalf of a callback of one client. */
export class CallbackContext {
  readonly #storage = new AsyncLocalStorage<CallbackRun | undefined>();
  #activeCount = 0;

  /** Calls `callback` as a part of `run`, which lasts until `end`. */
  begin<R>(run: CallbackRun, callback: () => R | PromiseLike<R>): Promise<R> {
    run.isActive = true;
    this.#activeCount++;
    // A lazy thenable, such as a query builder, starts its work only when it is resolved.
    return this.#storage.run(run, () => Promise.resolve(callback()));
  }

  end(run: CallbackRun): void {
    run.isActive = false;
    // Before Node.js 24, an enabled storage slows down every promise of the process. `begin` enables it again.
    if (--this.#activeCount === 0) this.#storage.disable();
  }

  /** Runs work that a callback's request has scheduled, but that serves all callers, such as sending a batch. */
  outside(work: () => void): void {
    if (this.#activeCount === 0) work();
    else this.#storage.run(undefined, work);
  }

  /** @throws ERAFT_NESTED_WRITE */
  assertOutside(): void {
    if (this.#activeCount === 0 || !this.#storage.getStore()?.isActive) return;
    throw new EraftError(
      'ERAFT_NESTED_WRITE',
      "a transaction's callback cannot start a write, a lock or another transaction on the same store, because every retry would repeat it. Write through tx, or after the transaction has returned",
    );
  }
}
