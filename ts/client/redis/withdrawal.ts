// Withdraws a Redis request whose reply is no longer wanted. Unlike an abort signal, this never leaves the outcome
// unknown: a request that may have reached the log runs on, and returns its result.
import { EraftError } from '../../base/errors.js';
import type { PendingCalls } from '../call.js';
import type { WriteCall } from '../writes/call.js';
import type { RequestObserver } from './request.js';

/** Observes one request at a time. A withdrawn request rejects with ERAFT_ABORTED. */
export class Withdrawal implements RequestObserver {
  readonly #pending: PendingCalls;
  #write: WriteCall | undefined;
  #isRequested = false;

  constructor(pending: PendingCalls) {
    this.#pending = pending;
  }

  onSubmit(write: WriteCall): void {
    if (this.#isRequested) throw withdrawnError();
    this.#write = write;
  }

  /** Drops the reference to the finished write, which would otherwise keep its whole batch in memory. */
  onFinished(): void {
    this.#write = undefined;
  }

  /** Prevents further writes, and withdraws the current one if that is possible now. */
  tryWithdraw(): void {
    this.#isRequested = true;
    const write = this.#write;
    if (write === undefined || write.isSettled) return;
    // Either no copy of the write is under way, or the local node confirms that it has not proposed it.
    const isCertainlyNotProposed = write.location?.mayStillApply !== true || write.location.tryRecall?.();
    if (isCertainlyNotProposed) this.#pending.cancel(write, withdrawnError);
  }
}

function withdrawnError(): EraftError {
  return new EraftError('ERAFT_ABORTED', 'the command was withdrawn; nothing was changed', { outcome: 'not-applied' });
}
