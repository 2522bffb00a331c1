// Reads the body of an HTTP request with limits on size and time, and accounts for its memory while it is incomplete.
import { EraftError } from '../../base/errors.js';
import type { RequestMemory } from '../request-memory.js';
import { bodyTimeoutError, bodyTooLargeError, clientDisconnectedError } from './errors.js';

export interface BodyOptions {
  readonly bytesMax: number;
  /** The time allowed until the last byte arrives. */
  readonly timeoutMs: number;
  /** The memory limit that the requests of all connections share. */
  readonly requestMemory: RequestMemory;
}

export class BodyCollector {
  /**
   * Resolves with the complete body. Rejects if the body is too large or too slow, the shared memory limit is reached,
   * or the client disconnects.
   */
  readonly result: Promise<Uint8Array>;
  readonly #options: BodyOptions;
  readonly #timer: NodeJS.Timeout;
  #chunks: Uint8Array[] = [];
  #bytes = 0;
  #settled = false;
  #resolve: (body: Uint8Array) => void = () => undefined;
  #reject: (error: unknown) => void = () => undefined;

  constructor(options: BodyOptions) {
    this.#options = options;
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    this.#timer = setTimeout(() => this.#fail(bodyTimeoutError(options.timeoutMs)), options.timeoutMs);
    this.#timer.unref();
  }

  /** Adds a chunk without copying it, so the caller must not reuse its memory. */
  append(chunk: Uint8Array): void {
    if (this.#settled || chunk.length === 0) return;
    const { bytesMax, requestMemory } = this.#options;
    if (this.#bytes + chunk.length > bytesMax) this.#fail(bodyTooLargeError(this.#bytes + chunk.length, bytesMax));
    // `tryReserve` also requires as much memory to remain free as this body already holds, so that one large body
    // cannot starve other requests.
    else if (requestMemory.tryReserve(chunk.length, /* connectionBytes */ this.#bytes)) {
      this.#bytes += chunk.length;
      this.#chunks.push(chunk);
    } else {
      const message = `the server's limit of ${requestMemory.bytesMax} bytes for buffered requests is reached; retry later`;
      this.#fail(new EraftError('ERAFT_OVERLOADED', message));
    }
  }

  /** Called when the last chunk has arrived. */
  end(): void {
    if (this.#settled) return;
    const [first] = this.#chunks;
    const body = this.#chunks.length === 1 && first !== undefined ? first : Buffer.concat(this.#chunks);
    this.#settle();
    this.#resolve(body);
  }

  /** Called when the client has disconnected. */
  abort(cause?: unknown): void {
    this.#fail(clientDisconnectedError(cause));
  }

  #fail(error: unknown): void {
    if (this.#settled) return;
    this.#settle();
    this.#reject(error);
  }

  #settle(): void {
    this.#settled = true;
    clearTimeout(this.#timer);
    this.#options.requestMemory.release(this.#bytes);
    this.#chunks = [];
  }
}
