// Runs the callback of `KeyValue.transaction` until an attempt has no conflict. The algorithm is optimistic concurrency
// control (Kung and Robinson, 1981), with validation and writes combined in one `transact` command.
//
// SAFETY: a transaction takes effect at most once, at one instant between its call and its result.
// Why:     an attempt writes only in its commit, which also validates its reads (read-set.ts). Another attempt starts
//          only if the commit reported a failed condition or a retryable error, both of which mean that it wrote
//          nothing.
// Tested:  test/unit/scenarios/callback-transactions.test.ts, and the simulator's history checker.
import { Backoff } from '../../base/backoff.js';
import { EraftError } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import { unlessAborted } from '../abort.js';
import { abortError } from '../call.js';
import type { ClientDeps } from '../deps.js';
import type { CallOptions } from '../key-value.js';
import { CALL_OPTION_NAMES, TIMEOUT_MS_MAX, validateOptionNames, validateSignal, validateTimeout } from '../options.js';
import { Attempt } from './attempt.js';
import type { RequestOptions, TransactionBackend } from './backend.js';

const BACKOFF = { initialMs: 2, maxMs: 500 };
/** The last part of an explicit timeout, in which no request starts: a commit that times out has an unknown outcome. */
const COMMIT_RESERVE = 0.1;

/** How a callback ended. */
type Completion<R> = { readonly value: R } | { readonly error: unknown };

export class TransactionRunner {
  readonly #backend: TransactionBackend;
  readonly #deps: ClientDeps;

  constructor(deps: ClientDeps, backend: TransactionBackend) {
    this.#backend = backend;
    this.#deps = deps;
  }

  async run<R>(callback: (attempt: Attempt) => R | PromiseLike<R>, options: CallOptions | undefined): Promise<R> {
    validateOptionNames('transaction', options, CALL_OPTION_NAMES);
    const signal = validateSignal(options);
    const timeoutMs = validateTimeout(options?.timeoutMs, this.#deps.timeoutMs);
    if (options?.timeoutMs === undefined)
      return await this.#retry(callback, { signal, timeoutMs, deadline: undefined });
    const deadline = this.#deps.keepAliveClock.now() + timeoutMs;
    const expiry = new AbortController();
    // A pending read times out first, because its error explains the delay.
    const timer = this.#deps.keepAliveClock.after(Math.min(timeoutMs + 1, TIMEOUT_MS_MAX), () => expiry.abort());
    try {
      return await this.#retry(callback, { signal, timeoutMs, deadline }, expiry.signal);
    } finally {
      timer.cancel();
    }
  }

  /** @param expiry - Aborts at `options.deadline`. */
  async #retry<R>(
    callback: (attempt: Attempt) => R | PromiseLike<R>,
    options: RequestOptions,
    expiry?: AbortSignal,
  ): Promise<R> {
    const { lifecycle, keepAliveClock: clock, random } = this.#deps;
    const { signal, timeoutMs, deadline } = options;
    // Without a deadline, a request that starts just before this time still has a whole timeout.
    const lastStart = deadline === undefined ? clock.now() + timeoutMs : deadline - COMMIT_RESERVE * timeoutMs;
    const interruptible = <T>(result: T | PromiseLike<T>) => untilAborted(untilAborted(result, signal), expiry);
    let conflictCount = 0;
    /** Why the latest attempt failed, unless it had a conflict. */
    let lastError: EraftError | undefined;
    let backoff: Backoff | undefined;
    const assertInTime = (): void => {
      if (clock.now() >= lastStart) throw lastError ?? deadlineError(timeoutMs, conflictCount);
    };
    for (;;) {
      lifecycle.assertOpen();
      if (signal?.aborted) throw abortError(signal, 'not-applied');
      const attempt = new Attempt(this.#backend, options, assertInTime);
      let completion: Completion<R>;
      try {
        completion = { value: await interruptible(callback(attempt)) };
      } catch (error) {
        completion = { error };
      }
      attempt.end();
      if (signal?.aborted) throw abortError(signal, 'not-applied');
      if (expiry?.aborted) throw attempt.readError ?? lastError ?? deadlineError(timeoutMs, conflictCount);
      let isValid = false;
      try {
        isValid = await finish(attempt, completion, assertInTime);
        if (!isValid) [conflictCount, lastError] = [conflictCount + 1, undefined];
      } catch (error) {
        if (!EraftError.is(error) || !error.retryable) throw error;
        lastError = error;
      }
      if (isValid && 'error' in completion) throw completion.error;
      if (isValid && 'value' in completion) return completion.value;
      assertInTime();
      backoff ??= new Backoff(clock, random, { ...BACKOFF, maxMs: Math.min(BACKOFF.maxMs, timeoutMs / 4) });
      await waitForBackoff(backoff, interruptible);
      assertInTime();
    }
  }
}

/** Settles like `result`, or rejects as soon as `signal` aborts. */
function untilAborted<R>(result: R | PromiseLike<R>, signal: AbortSignal | undefined): R | PromiseLike<R> {
  return signal === undefined ? result : unlessAborted(result, signal);
}

/** Commits an attempt, or only validates its reads if the callback threw. Returns false after a conflict. */
function finish(attempt: Attempt, completion: Completion<unknown>, assertInTime: () => void): Promise<boolean> | false {
  if (attempt.readError !== undefined) throw attempt.readError;
  if ('error' in completion) return attempt.validate();
  if (attempt.hasPendingReads)
    throw new TypeError('the callback returned while a read was pending, so nothing was written. Is an await missing?');
  if (!attempt.hasWrites) return attempt.validate();
  assertInTime();
  return attempt.commit();
}

/** Resolves after the next delay, or as soon as it is interrupted. */
async function waitForBackoff(backoff: Backoff, interruptible: (delay: Promise<void>) => unknown): Promise<void> {
  try {
    await interruptible(new Promise<void>((resolve) => backoff.wait(resolve)));
  } catch {
    backoff.cancel();
  }
}

function deadlineError(timeoutMs: number, conflictCount: number): EraftError {
  const summary = `the transaction did not commit within ${timeoutMs} ms, and nothing was changed`;
  if (conflictCount === 0)
    return new EraftError('ERAFT_DEADLINE_EXCEEDED', `${summary}. Shorten its callback, or raise timeoutMs`);
  const cause = `other writes changed what it had read in ${formatCount(conflictCount, 'attempt')}`;
  return new EraftError('ERAFT_CONFLICT', `${summary}: ${cause}. Read fewer keys, or use tx.increment for counters`);
}
