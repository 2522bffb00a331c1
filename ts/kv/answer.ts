import { EraftError } from '../base/errors.js';
import { decodeError } from '../proto/control-frames.js';
import { FRAME, frameBody } from '../proto/frame.js';
import type { Requester } from './requester.js';

/**
 * Sends a request on behalf of this node, and resolves with the decoded response. Leader hints are ignored.
 *
 * @param decode - Decodes the response body, which is valid only during the call.
 */
export function answerTo<T>(ask: (from: Requester) => void, kind: number, decode: (body: Uint8Array) => T): Promise<T> {
  return new Promise((resolve, reject) => {
    const reply = (answer: Uint8Array): void => {
      try {
        if (answer[0] === kind) resolve(decode(frameBody(answer)));
        else if (answer[0] !== FRAME.leader) reject(decodeError(frameBody(answer)));
      } catch (error) {
        reject(error);
      }
    };
    ask({ alive: true, reply });
  });
}

/** Converts an exception from a request handler into the error that is sent to the client. */
export function asEraftError(error: unknown): EraftError {
  if (EraftError.is(error)) return error;
  const text = error instanceof Error ? error.message : String(error);
  return new EraftError('ERAFT_FAILED', text, { cause: error, outcome: 'not-applied' });
}
