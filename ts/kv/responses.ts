import { EraftError } from '../base/errors.js';
import { decodeError } from '../proto/connection-frames.js';
import { FRAME, frameBody } from '../proto/frame.js';
import type { Requester } from './requester.js';

/**
 * Sends a request on behalf of this node, and resolves with the decoded response. Leader hints, the unsolicited frames
 * that name the current leader, are ignored.
 *
 * @param decode - Decodes the response body, which is valid only during the call.
 */
export function awaitResponse<T>(
  send: (requester: Requester) => void,
  responseKind: number,
  decode: (body: Uint8Array) => T,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const reply = (response: Uint8Array): void => {
      try {
        // The first byte of a frame is its kind.
        if (response[0] === responseKind) resolve(decode(frameBody(response)));
        else if (response[0] !== FRAME.leader) reject(decodeError(frameBody(response)));
      } catch (error) {
        reject(error);
      }
    };
    send({ alive: true, reply });
  });
}

/** Converts an exception from a request handler into the error that is sent to the client. */
export function asEraftError(error: unknown): EraftError {
  if (EraftError.is(error)) return error;
  const message = error instanceof Error ? error.message : String(error);
  return new EraftError('ERAFT_FAILED', message, { cause: error, outcome: 'not-applied' });
}
