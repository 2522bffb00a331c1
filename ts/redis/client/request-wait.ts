// Enforces the timeout and the abort signal of a `redis()` call while its request is not submitted as a write. The
// request may be waiting for the user's ACL scope, for earlier requests of its sequence, or for other retries of the
// same script. Once it is submitted, the write enforces the timeout and the signal.
import { EraftError } from '../../base/errors.js';
import { abortError, type CallLocation, type PendingCalls } from '../../client/call.js';
import type { ClientCore } from '../../client/core.js';
import { WaitingCall } from '../../client/waiting-call.js';
import type { WriteCall } from '../../client/writes/call.js';
import type { RequestObserver } from './request.js';

export interface RequestWaitOptions {
  /** The request's sequence. */
  readonly queue: CallLocation;
  /** The caller's own timeout. Without it, the default timeout applies, and restarts when `queue` advances. */
  readonly timeoutMs: number | undefined;
  readonly signal: AbortSignal | undefined;
  readonly reject: (error: unknown) => void;
}

export class RequestWait implements RequestObserver {
  readonly #pending: PendingCalls;
  readonly #options: RequestWaitOptions;
  readonly #queueTimeoutMs: number | undefined;
  #deadline: number;
  #call: WaitingCall | undefined;
  /**
   * The error that rejected the call while it waited. It reported that nothing was changed, so `onSubmit` must refuse
   * any later write.
   */
  #error: unknown;

  constructor({ pending, turn, clock, timeoutMs }: ClientCore, options: RequestWaitOptions) {
    this.#pending = pending;
    this.#options = options;
    this.#queueTimeoutMs = options.timeoutMs === undefined ? timeoutMs : undefined;
    this.#deadline = options.timeoutMs === undefined ? turn.now() + timeoutMs : clock.now() + options.timeoutMs;
  }

  onWait(): void {
    if (this.#call !== undefined) return;
    const { queue, signal, reject } = this.#options;
    const onRejected = (error: unknown): void => {
      this.#error = error;
      reject(error);
    };
    this.#call = new WaitingCall(this.#deadline, onRejected, () => 'not-applied', timeoutError);
    this.#call.location = queue;
    this.#call.queueTimeoutMs = this.#queueTimeoutMs;
    this.#pending.add(this.#call, signal);
    if (signal?.aborted) this.#pending.reject(this.#call, abortError(signal, 'not-applied'));
  }

  onSubmit(write: WriteCall): void {
    if (this.#error !== undefined) throw this.#error;
    this.end();
    write.deadline = this.#deadline;
    write.queueTimeoutMs = this.#queueTimeoutMs;
  }

  /** Ends the current wait, if any. The next wait or write inherits the deadline. */
  end(): void {
    if (this.#call === undefined) return;
    this.#call.extendDeadline();
    this.#deadline = this.#call.deadline;
    this.#pending.settle(this.#call);
    this.#call = undefined;
  }
}

function timeoutError(): EraftError {
  const message = 'the command timed out waiting for earlier requests of this client; nothing was changed. Retry it';
  return new EraftError('ERAFT_UNAVAILABLE', message);
}
