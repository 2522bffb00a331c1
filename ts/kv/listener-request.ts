// Sends and retries a single request frame that a listener has built on behalf of a client.
import { backoffMs } from '../base/backoff.js';
import { type Clock, sleep } from '../base/clock.js';
import { EraftError, type ErrorCode } from '../base/errors.js';
import { stampRequest } from '../proto/command-batch.js';
import { FRAME } from '../proto/frame.js';
import { copyBody, responseTo } from './internal-client.js';
import type { Requester } from './requester.js';

/** The errors of a request that was forwarded to a node that has stopped, or that no longer leads. */
const LEADER_CHANGE_CODES: readonly ErrorCode[] = ['ERAFT_NOT_LEADER', 'ERAFT_UNAVAILABLE', 'ERAFT_OUTCOME_UNKNOWN'];
const RETRY_DELAYS = { initialMs: 10, maxMs: 500 };

/** The entry point of client requests, which `KvService` provides. */
export interface ClientFrameHandler {
  handle(frame: Uint8Array, requester: Requester): void;
  /** Called when a requester sends nothing more. Only a node on another thread needs to be told. */
  release?(requester: Requester): void;
}

/**
 * Like `InternalClient.request`, but with only the rights of a client, for a listener that acts on a client's behalf.
 * It fills in the frame's header, and `decode` may keep its argument.
 */
export function requestAsClient<T>(
  service: ClientFrameHandler,
  { frame, kind, group, timeoutMs }: { frame: Uint8Array; kind: number; group: number; timeoutMs: number },
  responseKind: number,
  decode: (body: Uint8Array) => T,
  caller?: Requester['caller'],
): Promise<T> {
  // Each request has its own requester, so ids need not differ. Zero is the id of leader hints.
  stampRequest(frame, kind, /* requestId */ 1, Math.max(1, Math.ceil(timeoutMs)), group);
  const decodeCopy = (body: Uint8Array): T => decode(copyBody(body));
  const send = ({ reply }: Requester): void => {
    const requester: Requester = {
      alive: true,
      caller,
      reply(response) {
        if (response[0] !== FRAME.leader) service.release?.(requester);
        reply(response);
      },
    };
    service.handle(frame, requester);
  };
  return responseTo(send, responseKind, decodeCopy);
}

/**
 * Repeats `attempt` while it fails because the leader has changed, until `deadline`. The attempt must be idempotent.
 * After an attempt with an unknown outcome, no error is reported as `not-applied`.
 */
export async function retryLeaderChanges<T>(clock: Clock, deadline: number, attempt: () => Promise<T>): Promise<T> {
  let isInDoubt = false;
  for (let retries = 0; ; retries++) {
    try {
      return await attempt();
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      isInDoubt ||= error.outcome === 'unknown';
      const delayMs = backoffMs(RETRY_DELAYS, retries);
      // The next attempt must have at least as much time as the delay before it.
      if (LEADER_CHANGE_CODES.includes(error.code) && clock.now() + 2 * delayMs < deadline) {
        await sleep(clock, delayMs);
        continue;
      }
      if (!isInDoubt || error.outcome === 'unknown') throw error;
      const message = `the write was sent and may have been applied: ${error.message}`;
      throw new EraftError('ERAFT_OUTCOME_UNKNOWN', message, { cause: error });
    }
  }
}
