// Reads the body of an HTTP request with limits on size and time, and accounts for its memory while it is incomplete.
import { EraftError } from '../../base/errors.js';
import type { Pool } from '../../base/pool.js';
import { HttpProblem } from '../http/problem.js';

/** Receives a body from a backend. Calls after the body has completed or failed are ignored. */
interface BodySink {
  /** Adds a chunk without copying it, so the caller must not reuse its memory. */
  append(chunk: Uint8Array): void;
  end(): void;
  /** Called when the client has disconnected. */
  abort(cause?: unknown): void;
}

export class BodyCollector {
  readonly #memory: Pool;
  readonly #timeoutMs: number;

  /** @param timeoutMs - The time allowed until the last byte of a body arrives. */
  constructor(memory: Pool, timeoutMs: number) {
    this.#memory = memory;
    this.#timeoutMs = timeoutMs;
  }

  /** Implements `BackendRequest.body`. Calls `subscribe` at once, unless the Content-Length header is too large. */
  read(contentLength: string, bytesMax: number, subscribe: (sink: BodySink) => void): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      if (Number(contentLength) > bytesMax) throw bodyTooLargeError(Number(contentLength), bytesMax);
      let chunks: Uint8Array[] | undefined = []; // undefined once the promise has settled
      let bytes = 0;
      const settle = (error?: Error): void => {
        if (chunks === undefined) return;
        clearTimeout(timer);
        this.#memory.adjust(-bytes);
        if (error !== undefined) reject(error);
        else resolve(chunks.length === 1 ? (chunks[0] as Uint8Array) : Buffer.concat(chunks));
        chunks = undefined;
      };
      const append = (chunk: Uint8Array): void => {
        if (chunks === undefined || chunk.length === 0) return;
        if (bytes + chunk.length > bytesMax) settle(bodyTooLargeError(bytes + chunk.length, bytesMax));
        // As much memory must remain free as this body already holds, so that it cannot starve other requests.
        else if (this.#memory.tryTake(chunk.length, /* holder */ undefined, /* heldByConnection */ bytes)) {
          bytes += chunk.length;
          chunks.push(chunk);
        } else {
          const limit = `the server's limit of ${this.#memory.capacity} bytes for buffered requests`;
          settle(new EraftError('ERAFT_OVERLOADED', `${limit} is reached; retry later`));
        }
      };
      const timer = setTimeout(() => settle(bodyTimeoutError(this.#timeoutMs)), this.#timeoutMs);
      timer.unref();
      subscribe({ append, end: () => settle(), abort: (cause) => settle(clientDisconnectedError(cause)) });
    });
  }
}

function bodyTooLargeError(bytes: number, bytesMax: number): EraftError {
  return new EraftError('ERAFT_FRAME_TOO_LARGE', `the request body exceeds the limit of ${bytesMax} bytes`, {
    bytes,
    bytesMax,
  });
}

/** A 408 response that also closes the slow client's connection. */
function bodyTimeoutError(timeoutMs: number): HttpProblem {
  const message = `the request body did not arrive within ${timeoutMs} ms`;
  const headers = { Connection: 'close' };
  return new HttpProblem(408, 'REQUEST_TOO_SLOW', 'not-applied', message, /* extraFields */ {}, headers);
}

/** The error that is thrown to stop the handler of a disconnected client. It is never sent as a response. */
function clientDisconnectedError(cause?: unknown): EraftError {
  return new EraftError('ERAFT_ABORTED', 'the client disconnected before the request was complete', {
    cause,
    outcome: 'not-applied',
  });
}
