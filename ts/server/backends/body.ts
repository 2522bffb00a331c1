// Reads the body of an HTTP request with limits on size and time, and accounts for its memory while it is incomplete.
//
// A large body reserves the memory for all its bytes once its first ones have arrived. If there is no room, the server
// stops reading its socket until there is. Without reservations, many bodies could fill the pool before any is complete.

import { EraftError } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import type { Holder, Pool } from '../../base/pool.js';
import { clearTimeout, setTimeout } from '../../base/timers.js';
import { HttpProblem } from '../http/problem.js';
import { MINIMUM_RATE } from '../limits.js';

const SMALL_BODY_BYTES = 16 * KiB;
/**
 * The interval at which a body's progress is checked. After one check below the minimum rate, the body holds only the
 * memory of the bytes that have arrived. After a whole period, it fails if others need that memory.
 */
const CHECK_MS = MINIMUM_RATE.periodMs / 2;
/** Reservations leave these fractions of the pool to waiting bodies and small requests. The largest body still fits. */
const WAITING_FRACTION = 0.4;
const SMALL_FRACTION = 0.05;
const RETRY_MS = 2;

/** Receives a body from a backend. Calls after the body has completed or failed are ignored. */
interface BodySink {
  /** Adds a chunk without copying it, so the caller must not reuse its memory. */
  append(chunk: Uint8Array): void;
  end(): void;
  /** Called when the client has disconnected. */
  abort(cause?: unknown): void;
}

interface BodySource {
  subscribe(sink: BodySink): void;
  /** The chunks that were already read may still follow. */
  pause(): void;
  resume(): void;
}

interface Body {
  readonly user: Holder | undefined;
  readonly source: BodySource;
  readonly bytesMax: number;
  /** The Content-Length, or else `bytesMax`. */
  readonly expectedBytes: number;
  readonly chunks: Uint8Array[];
  readonly settle: (error?: Error) => void;
  /** What remains of the time in which the body must arrive. */
  remainingMs: number;
  /** `slow` follows `reserved` if the reservation ends before the body. */
  state: 'small' | 'waiting' | 'reserved' | 'slow' | 'settled';
  receivedBytes: number;
  /** What the body has taken from the pool. */
  heldBytes: number;
  /** Runs the next check, or ends the wait for memory. */
  timer: NodeJS.Timeout | undefined;
}

export class BodyCollector {
  readonly #memory: Pool;
  readonly #timeoutMs: number;
  /** The waiting bodies of each user, oldest first. The user whose turn is next comes first. No set is empty. */
  readonly #waiting = new Map<object | undefined, Set<Body>>();
  #waitingBytes = 0;
  #retryTimer: NodeJS.Timeout | undefined;

  /** @param timeoutMs - The time allowed for a body to arrive, and separately for its wait for memory. */
  constructor(memory: Pool, timeoutMs: number) {
    this.#memory = memory;
    this.#timeoutMs = timeoutMs;
  }

  /** Implements `BackendRequest.body`. Subscribes at once, unless the Content-Length header is too large. */
  read(contentLength: string, bytesMax: number, user: Holder | undefined, source: BodySource): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const expectedBytes = Number(contentLength) || bytesMax;
      if (expectedBytes > bytesMax) throw bodyTooLargeError(expectedBytes, bytesMax);
      const chunks: Uint8Array[] = [];
      const settle = (error?: Error): void => {
        if (body.state === 'settled') return;
        this.#release(body);
        if (error !== undefined) reject(error);
        else resolve(chunks.length === 1 ? (chunks[0] as Uint8Array) : Buffer.concat(chunks));
        chunks.length = 0;
      };
      const body: Body = {
        user,
        source,
        bytesMax,
        expectedBytes,
        chunks,
        settle,
        remainingMs: this.#timeoutMs,
        state: 'small',
        receivedBytes: 0,
        heldBytes: 0,
        timer: undefined,
      };
      this.#scheduleCheck(body);
      source.subscribe({
        append: (chunk) => this.#append(body, chunk),
        end: () => settle(),
        abort: (cause) => body.state === 'settled' || settle(clientDisconnectedError(cause)),
      });
    });
  }

  /** @param earlierBytes - What had arrived one interval ago, unless the body was waiting then. */
  #scheduleCheck(body: Body, earlierBytes?: number): void {
    const startBytes = body.receivedBytes;
    const check = (): void => {
      const { receivedBytes } = body;
      if (body.state === 'reserved' && receivedBytes - startBytes < MINIMUM_RATE.bytes / 2) {
        body.state = 'slow';
        this.#hold(body, receivedBytes);
      }
      const isTooSlow = earlierBytes !== undefined && receivedBytes - earlierBytes < MINIMUM_RATE.bytes;
      const isMemoryShort = this.#waiting.size > 0 || this.#memory.free < SMALL_FRACTION * this.#memory.capacity;
      body.remainingMs -= CHECK_MS;
      if (body.remainingMs <= 0) body.settle(tooSlowError(`within ${this.#timeoutMs} ms`));
      else if (isTooSlow && isMemoryShort && body.heldBytes > 0) {
        this.#memory.evictions += 1;
        body.settle(
          tooSlowError(`at ${MINIMUM_RATE.bytes} bytes per ${MINIMUM_RATE.periodMs} ms while memory was short`),
        );
      } else this.#scheduleCheck(body, startBytes);
    };
    setTimer(body, check, Math.min(CHECK_MS, body.remainingMs));
  }

  #append(body: Body, chunk: Uint8Array): void {
    if (body.state === 'settled' || chunk.length === 0) return;
    body.chunks.push(chunk);
    body.receivedBytes += chunk.length;
    const { receivedBytes, bytesMax, expectedBytes } = body;
    if (receivedBytes > bytesMax) body.settle(bodyTooLargeError(receivedBytes, bytesMax));
    else if (!this.#tryHold(body, Math.max(receivedBytes, body.heldBytes), /* leftFree */ body.heldBytes))
      body.settle(this.#fullError());
    else if (body.state === 'small' && receivedBytes > SMALL_BODY_BYTES && receivedBytes < expectedBytes)
      this.#reserveOrWait(body);
  }

  #reserveOrWait(body: Body): void {
    if (this.#waiting.size === 0 && this.#tryReserve(body)) return;
    if (this.#waitingBytes + body.heldBytes > WAITING_FRACTION * this.#memory.capacity) {
      body.settle(this.#fullError());
      return;
    }
    const user = body.user?.fairShare;
    this.#waiting.set(user, (this.#waiting.get(user) ?? new Set<Body>()).add(body));
    this.#waitingBytes += body.heldBytes;
    body.state = 'waiting';
    body.source.pause();
    setTimer(body, () => body.settle(this.#fullError()), this.#timeoutMs);
    this.#retryTimer ??= setTimeout(this.#retry, RETRY_MS).unref();
  }

  /** The pool does not report releases, so the waiting bodies poll it. */
  readonly #retry = (): void => {
    for (const [user, queue] of this.#waiting) {
      const [first] = queue;
      // The loop visits a user again after the others, if it has been moved to the end.
      if (this.#tryReserve(first as Body) && this.#waiting.delete(user)) this.#waiting.set(user, queue);
    }
    this.#retryTimer = this.#waiting.size === 0 ? undefined : setTimeout(this.#retry, RETRY_MS).unref();
  };

  #tryReserve(body: Body): boolean {
    const leftFree = (WAITING_FRACTION + SMALL_FRACTION) * this.#memory.capacity - this.#waitingBytes;
    if (!this.#tryHold(body, body.expectedBytes, leftFree)) return false;
    this.#stopWaiting(body, 'reserved');
    this.#scheduleCheck(body);
    return true;
  }

  #tryHold(body: Body, bytes: number, leftFree: number): boolean {
    const isAdmitted = bytes === body.heldBytes || this.#memory.admits(bytes - body.heldBytes, body.user, leftFree);
    if (isAdmitted) this.#hold(body, bytes);
    return isAdmitted;
  }

  #hold(body: Body, bytes: number): void {
    if (body.state === 'waiting') this.#waitingBytes += bytes - body.heldBytes;
    this.#memory.adjust(bytes - body.heldBytes, body.user);
    body.heldBytes = bytes;
  }

  #stopWaiting(body: Body, nextState: Body['state']): void {
    const wasWaiting = body.state === 'waiting';
    body.state = nextState;
    if (!wasWaiting) return;
    const user = body.user?.fairShare;
    const queue = this.#waiting.get(user);
    if (queue?.delete(body) && queue.size === 0) this.#waiting.delete(user);
    this.#waitingBytes -= body.heldBytes;
    body.source.resume();
  }

  #release(body: Body): void {
    clearTimeout(body.timer);
    this.#stopWaiting(body, 'settled');
    this.#hold(body, 0);
  }

  #fullError(): EraftError {
    const limit = `the server's limit of ${this.#memory.capacity} bytes for buffered requests`;
    return new EraftError('ERAFT_OVERLOADED', `${limit} is reached; retry later`);
  }
}

function setTimer(body: Body, callback: () => void, delayMs: number): void {
  clearTimeout(body.timer);
  body.timer = setTimeout(callback, delayMs).unref();
}

function bodyTooLargeError(bytes: number, bytesMax: number): EraftError {
  return new EraftError('ERAFT_FRAME_TOO_LARGE', `the request body exceeds the limit of ${bytesMax} bytes`, {
    bytes,
    bytesMax,
  });
}

/** A 408 response that also closes the slow client's connection. */
function tooSlowError(requirement: string): HttpProblem {
  const message = `the request body did not arrive ${requirement}`;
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
