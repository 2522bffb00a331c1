// Sends administrative requests, and reports the outcome of a change whose caller has stopped waiting.
import { sleep } from '../../base/clock.js';
import { EraftError, type ErrorCode } from '../../base/errors.js';
import { META_GROUP } from '../../proto/frame.js';
import type { ClientDeps } from '../deps.js';
import type { CallOptions } from '../key-value.js';
import { CALL_OPTION_NAMES, validateOptionNames, validateSignal, validateTimeout } from '../options.js';

type AdminDeps = Pick<
  ClientDeps,
  'channel' | 'keepAliveClock' | 'lifecycle' | 'random' | 'singleRequests' | 'timeoutMs'
>;

/** The requests of one administrative call, which share its signal and its deadline. */
export interface AdminCall {
  /**
   * Sends `frame` to `group`, by default the meta group, and decodes the response. `description` names the request in
   * error messages. `kind` and `responseKind` are the `FRAME` types of the request and the response.
   */
  send<T>(
    description: string,
    kind: number,
    responseKind: number,
    frame: Uint8Array,
    decode: (body: Uint8Array) => T,
    group?: number,
  ): Promise<T>;
  /** Waits between two polls of a job, and keeps the process alive. @throws ERAFT_TIMEOUT at the deadline. */
  sleep(ms: number): Promise<void>;
  readonly isPastDeadline: () => boolean;
}

export class AdminRequests {
  readonly #deps: AdminDeps;

  constructor(deps: AdminDeps) {
    this.#deps = deps;
  }

  /**
   * Validates `options` and starts a call. Without `options.timeoutMs`, the default timeout applies to each request
   * separately, so a call with many requests does not time out while the node responds.
   */
  begin(options: CallOptions | undefined): AdminCall {
    validateOptionNames('this call', options, CALL_OPTION_NAMES);
    const signal = validateSignal(options);
    const { channel, lifecycle, singleRequests, keepAliveClock: clock } = this.#deps;
    const timeoutMs = validateTimeout(options?.timeoutMs, undefined);
    const callDeadline = timeoutMs === undefined ? undefined : clock.now() + timeoutMs;
    const remainingMs = (): number => (callDeadline ?? Number.POSITIVE_INFINITY) - clock.now();
    return {
      send: async (description, kind, responseKind, frame, decode, group = META_GROUP) => {
        lifecycle.assertOpen();
        const deadline = callDeadline ?? clock.now() + this.#deps.timeoutMs;
        // Keep the client from switching to the leader's connection during the request, because it would resend the
        // request there and start the work twice. It is still retried after a reconnect.
        const unpin = channel.pinConnection();
        return await singleRequests
          .send({ frame, kind, responseKind, group, description, deadline, signal, decode })
          .finally(unpin);
      },
      sleep: async (ms) => {
        const isLast = remainingMs() <= ms;
        await sleep(clock, Math.min(ms, remainingMs()));
        if (isLast)
          throw new EraftError(
            'ERAFT_TIMEOUT',
            `the operation was still running after ${timeoutMs} ms. Raise or omit timeoutMs`,
          );
      },
      isPastDeadline: () => remainingMs() <= 0,
    };
  }

  /** Returns a random nonzero integer below 2^53. */
  randomJobId(): number {
    return 1 + Math.floor(this.#deps.random() * (Number.MAX_SAFE_INTEGER - 1));
  }
}

const DEADLINE_CODES: readonly ErrorCode[] = ['ERAFT_READ_TIMEOUT', 'ERAFT_UNAVAILABLE', 'ERAFT_OVERLOADED'];

/**
 * Awaits an administrative change. The cluster continues a change after its caller stops waiting, so errors that
 * interrupt the wait are rethrown with the outcome `unknown`: the change may or may not be applied.
 *
 * @param options - The options of the call. If their signal is already aborted, the request was never sent.
 */
export async function awaitAdminChange<T>(request: Promise<T>, options: CallOptions | undefined): Promise<T> {
  const wasSent = options?.signal?.aborted !== true;
  try {
    return await request;
  } catch (error) {
    if (!EraftError.is(error) || !wasSent) throw error;
    const { code, message, cause } = error;
    // These end a request only at its deadline. They would tell the caller that nothing has changed, but an earlier
    // attempt may have stored the change. ERAFT_TIMEOUT has the outcome `unknown`.
    if (DEADLINE_CODES.includes(code)) throw new EraftError('ERAFT_TIMEOUT', message, { cause });
    // The change itself may have revoked the caller's access token and thereby closed the connection.
    if (code === 'ERAFT_UNAUTHENTICATED') throw new EraftError(code, message, { cause, outcome: 'unknown' });
    if (code !== 'ERAFT_ABORTED' && code !== 'ERAFT_CLOSED') throw error;
    throw new EraftError(code, 'stopped waiting for the change; it may still be applied', {
      cause,
      outcome: 'unknown',
    });
  }
}
