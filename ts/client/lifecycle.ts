// The end of a client: an orderly `close`, a transport that has ended, or a failed assertion.
import type { Clock, Timer } from '../base/clock.js';
import { ERRORS, EraftError, type Outcome } from '../base/errors.js';
import { InvariantError } from '../base/invariant.js';
import { closedError, closedWhilePendingError, type PendingCalls } from './call.js';
import type { Channel, ChannelListener } from './channel.js';

/** Whether a client is open, and how its calls end when it closes, loses its transport or fails an assertion. */
export class ClientLifecycle implements ChannelListener {
  readonly #closeHooks = new Set<() => void>();
  readonly #resignHooks = new Set<() => Promise<void>>();
  /** The error for new calls, once the client is closed or its transport has ended. */
  #closedReason: EraftError | undefined;
  #closing: Promise<void> | undefined;
  readonly #channel: Channel;
  readonly #pending: PendingCalls;
  readonly #keepAliveClock: Clock;
  readonly #onFailed: (() => void) | undefined;
  #hasFailed = false;

  constructor(channel: Channel, pending: PendingCalls, keepAliveClock: Clock, onFailed?: () => void) {
    this.#onFailed = onFailed;
    this.#channel = channel;
    this.#pending = pending;
    this.#keepAliveClock = keepAliveClock;
  }

  /** Adds a callback that ends a watch or releases a lock. It runs on close, while writes are still accepted. */
  addCloseHook(hook: () => void): void {
    this.#closeHooks.add(hook);
  }

  removeCloseHook(hook: () => void): void {
    this.#closeHooks.delete(hook);
  }

  /** Adds a callback that ends a call of `elect`. `close` awaits these callbacks before it runs the close hooks. */
  addResignHook(hook: () => Promise<void>): void {
    this.#resignHooks.add(hook);
  }

  removeResignHook(hook: () => Promise<void>): void {
    this.#resignHooks.delete(hook);
  }

  onAuthFailed(reason: EraftError): void {
    this.#pending.cancelAll((outcome) => withOutcome(reason, outcome));
  }

  assertOpen(): void {
    if (this.#closedReason !== undefined) throw withOutcome(this.#closedReason, 'not-applied');
  }

  /** Rejects all pending and future calls, because the transport has ended permanently. */
  onEnded(reason: EraftError): void {
    this.#closedReason ??= reason;
    this.#pending.cancelAll((outcome) => withOutcome(reason, outcome));
  }

  /**
   * Handles an exception that has no caller to go to, as in a timer or a socket's handler. A failed assertion stops the
   * client instead of the application's process. Other exceptions are rethrown.
   */
  onException(error: unknown): void {
    if (!(error instanceof InvariantError)) throw error;
    this.#fail(error);
  }

  /** Returns the error with which to reject a call that threw `error`. Stops the client if an assertion has failed. */
  toCallError(error: unknown, outcome: Outcome | undefined): unknown {
    if (!(error instanceof InvariantError)) return error;
    this.#fail(error);
    return failedError(error, outcome);
  }

  /** Rejects all pending and future calls, and sends nothing more. */
  #fail(cause: InvariantError): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    this.#closedReason = failedError(cause, 'not-applied');
    this.#pending.abandonAll((outcome) => failedError(cause, outcome));
    this.#pending.endTurn();
    this.#channel.close(this.#closedReason);
    this.#onFailed?.();
  }

  /** @param waitsForQueues - Whether the timeout restarts when the queue of a pending call advances. */
  close(timeoutMs: number, waitsForQueues: boolean): Promise<void> {
    if (this.#closing !== undefined) return this.#closing;
    // The promise must exist before `#close` aborts any signal, because a listener may call this method again.
    let start: (() => void) | undefined;
    this.#closing = new Promise((resolve) => {
      start = () => resolve(this.#close(timeoutMs, waitsForQueues));
    });
    start?.();
    return this.#closing;
  }

  /** Waits up to `timeoutMs` for the pending calls, rejects those that remain, and closes the transport. */
  async #close(timeoutMs: number, waitsForQueues: boolean): Promise<void> {
    const resigningMs = this.#resignHooks.size > 0 ? await this.#resign(timeoutMs) : 0;
    for (const hook of this.#closeHooks) hook();
    this.#closedReason ??= closedError();
    await new Promise<void>((resolve) => {
      const onTimeout = (): void => {
        const remainingMs = this.#pending.lastProgressAt + timeoutMs - this.#keepAliveClock.now();
        if (waitsForQueues && remainingMs > 0) timer = this.#keepAliveClock.after(Math.ceil(remainingMs), onTimeout);
        else resolve();
      };
      let timer = this.#keepAliveClock.after(Math.max(0, timeoutMs - resigningMs), onTimeout);
      this.#pending.whenIdle(() => {
        timer.cancel();
        resolve();
      });
    });
    this.#pending.cancelAll(closedWhilePendingError);
    this.#pending.endTurn();
    this.#channel.close(this.#closedReason);
  }

  /**
   * Ends the calls of `elect`, and returns how long that took. Their locks stay held until their callbacks have ended,
   * for at most `timeoutMs`, so that no callback overlaps with its successor in another client.
   */
  async #resign(timeoutMs: number): Promise<number> {
    const clock = this.#keepAliveClock;
    const startedAt = clock.now();
    let timer: Timer | undefined;
    await new Promise((resolve) => {
      timer = clock.after(timeoutMs, () => resolve(undefined));
      void Promise.all(Array.from(this.#resignHooks, (resign) => resign())).then(resolve);
    });
    timer?.cancel();
    return Math.floor(clock.now() - startedAt);
  }
}

function failedError(cause: InvariantError, outcome: Outcome | undefined): EraftError {
  const explanation = {
    summary: 'the client has stopped because of a bug in eraft',
    reason: cause.message,
    advice: 'open a new client or store, and report this error',
  };
  return new EraftError('ERAFT_FAILED', explanation, { cause, outcome });
}

/**
 * Adapts a connection-level error to one call, so that a write that may have been applied is never reported as not
 * applied.
 *
 * @param outcome - 'not-applied' or 'unknown' (may have been applied) for a write; undefined for a read.
 */
function withOutcome(error: EraftError, outcome: Outcome | undefined): EraftError {
  // Most error codes imply an outcome. Those marked 'varies' carry the outcome of the individual call.
  const codeOutcome = ERRORS[error.code].outcome;
  if (codeOutcome === 'varies')
    return new EraftError(error.code, error.message, { cause: error.cause ?? error, outcome });
  if (outcome === 'unknown' && codeOutcome !== 'unknown') {
    return new EraftError('ERAFT_OUTCOME_UNKNOWN', `the write was sent and may have been applied: ${error.message}`, {
      cause: error,
    });
  }
  return error;
}
