// Whether a client is open, and how its calls end when it closes or loses its transport.
import type { Clock } from '../base/clock.js';
import { ERRORS, EraftError, type Outcome } from '../base/errors.js';
import type { PendingCalls } from './call.js';
import type { Channel, ChannelListener } from './channel.js';

export class ClientLifecycle implements ChannelListener {
  readonly #closeHooks = new Set<() => void>();
  /** The error for new calls, once the client is closed or its transport has ended. */
  #closedReason: EraftError | undefined;
  #closing: Promise<void> | undefined;
  readonly #channel: Channel;
  readonly #pending: PendingCalls;
  readonly #keepAliveClock: Clock;

  constructor(channel: Channel, pending: PendingCalls, keepAliveClock: Clock) {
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

  close(timeoutMs: number): Promise<void> {
    this.#closing ??= this.#close(timeoutMs);
    return this.#closing;
  }

  /** Waits up to `timeoutMs` for the pending calls, rejects those that remain, and closes the transport. */
  async #close(timeoutMs: number): Promise<void> {
    for (const hook of this.#closeHooks) hook();
    this.#closedReason ??= closedError();
    await new Promise<void>((resolve) => {
      const timer = this.#keepAliveClock.after(timeoutMs, resolve);
      this.#pending.whenIdle(() => {
        timer.cancel();
        resolve();
      });
    });
    this.#pending.cancelAll((outcome) => closedWhilePendingError(outcome));
    this.#pending.endTurn();
    this.#channel.close(this.#closedReason);
  }
}

function closedWhilePendingError(outcome: Outcome | undefined): EraftError {
  const effect = outcome === 'unknown' ? 'the write may still be applied' : 'nothing was changed';
  return new EraftError('ERAFT_CLOSED', `the store was closed before the call completed; ${effect}`, { outcome });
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

/** Creates the error for calls that are made after the client or store was closed. */
export function closedError(): EraftError {
  return new EraftError('ERAFT_CLOSED', 'the client or store is closed: open a new one', { outcome: 'not-applied' });
}
