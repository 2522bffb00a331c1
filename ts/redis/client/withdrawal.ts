// Withdraws a Redis request whose reply is no longer wanted. Unlike an abort signal, this never leaves the outcome
// unknown: a request that may have reached the log runs on, and returns its result.
import { EraftError } from '../../base/errors.js';
import type { PendingCalls } from '../../client/call.js';
import type { WriteCall } from '../../client/writes/call.js';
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

  /** Prevents further writes, and withdraws the current one unless it may have reached a leader. */
  readonly tryWithdraw = (): void => {
    this.#isRequested = true;
    const write = this.#write;
    if (write === undefined || write.isSettled) return;
    const { location } = write;
    // Cancel the write if no leader can have received it. Otherwise ask the node that holds the write to reject it, and
    // then check again.
    if (location?.mayStillApply !== true || location.certainlyNotProposed) this.#pending.cancel(write, withdrawnError);
    else location.recall?.(this.tryWithdraw);
  };
}

function withdrawnError(): EraftError {
  return new EraftError('ERAFT_ABORTED', 'the command was withdrawn; nothing was changed', { outcome: 'not-applied' });
}
