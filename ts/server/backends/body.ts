// Reads the body of an HTTP request with limits on size and time, and accounts for its memory while it is incomplete.
//
// A large body reserves the memory for all its bytes once its first ones have arrived. If there is no room, the server
// stops reading its socket until there is. Without reservations, many bodies could fill the pool before any is
// complete.

import { type Clock, systemClock, type Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import type { Holder, Pool } from '../../base/pool.js';
import { UserQueues } from '../../base/user-queues.js';
import { HttpProblem } from '../http/problem.js';
import { MINIMUM_RATE, progressToKeep } from '../limits.js';

/** A body needs no reservation until more than this has arrived. */
const SMALL_BODY_BYTES = 16 * KiB;
/** The interval at which a body's progress is checked. */
const CHECK_MS = MINIMUM_RATE.periodMs / 2;
/** Reservations leave these fractions of the pool to waiting bodies and small requests. The largest body still fits. */
const WAITING_FRACTION = 0.4;
const SMALL_FRACTION = 0.05;
/** The interval at which waiting bodies try again to reserve memory. */
const RETRY_MS = 2;
/** The bodies that fail their checks within this time share one search for those to evict. */
const EVICTION_DELAY_MS = 100;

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
  /**
   * A body is `small` until it needs a reservation, and `waiting` until it has one. It is `unreserved` once it has lost
   * its reservation, because it was slow or another user waited. It then holds only the bytes that have arrived.
   */
  state: 'small' | 'waiting' | 'reserved' | 'unreserved' | 'settled';
  receivedBytes: number;
  /** What the body has taken from the pool. */
  heldBytes: number;
  /** Runs the next check, or ends the wait for memory. */
  timer: Timer | undefined;
}

export class BodyCollector {
  readonly #memory: Pool;
  readonly #timeoutMs: number;
  readonly #clock: Clock;
  readonly #waiting = new UserQueues<Body>();
  #waitingBytes = 0;
  readonly #reserved = new Set<Body>();
  /** The bodies that were below the minimum rate at their last check, and have not waited or reserved since. */
  readonly #evictable = new Set<Body>();
  #evictionTimer: Timer | undefined;
  #retryTimer: Timer | undefined;

  /** @param timeoutMs - The time allowed for a body to arrive, and separately for its wait for memory. */
  constructor(memory: Pool, timeoutMs: number, clock: Clock = systemClock({ keepAlive: false })) {
    this.#clock = clock;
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

  /**
   * Schedules the next check of a body's progress, which may end its reservation, make it evictable or time it out.
   *
   * @param earlierBytes - What had arrived one interval ago. Undefined for a body that has just begun or reserved.
   */
  #scheduleCheck(body: Body, earlierBytes?: number): void {
    const startBytes = body.receivedBytes;
    const check = (): void => {
      const { receivedBytes } = body;
      if (body.state === 'reserved' && !this.#keepsReservation(body, receivedBytes - startBytes)) {
        this.#setState(body, 'unreserved');
        this.#hold(body, receivedBytes);
      }
      if (earlierBytes !== undefined && receivedBytes - earlierBytes < MINIMUM_RATE.bytes) {
        this.#evictable.add(body);
        this.#evictionTimer ??= this.#clock.after(EVICTION_DELAY_MS, this.#evict);
      } else this.#evictable.delete(body);
      body.remainingMs -= CHECK_MS;
      if (body.remainingMs <= 0) body.settle(tooSlowError(`within ${this.#timeoutMs} ms`));
      else this.#scheduleCheck(body, startBytes);
    };
    this.#setTimer(body, check, Math.min(CHECK_MS, body.remainingMs));
  }

  /** The sockets are read before `callback` runs, so that a client is not blamed for a blocked event loop. */
  #setTimer(body: Body, callback: () => void, delayMs: number): void {
    body.timer?.cancel();
    const timer = this.#clock.after(delayMs, () =>
      this.#clock.endOfTurn(() => {
        if (body.timer === timer && body.state !== 'settled') callback();
      }),
    );
    body.timer = timer;
  }

  /** A check covers half a period, so it requires half the progress. */
  #keepsReservation(body: Body, bytesSinceCheck: number): boolean {
    const isOtherUserWaiting = this.#waiting.userCount > (this.#waiting.has(body.user?.fairShare) ? 1 : 0);
    return !isOtherUserWaiting && bytesSinceCheck >= progressToKeep(body.expectedBytes) / 2;
  }

  /**
   * Fails the fewest evictable bodies that make room for small requests or for a waiting body. Reserved memory counts
   * as free, because a client can reserve it without sending it.
   */
  readonly #evict = (): void => {
    this.#evictionTimer = undefined;
    const free = this.#memory.free + heldBytesOf(this.#reserved);
    const evictableBytes = heldBytesOf(this.#evictable);
    const needs = [SMALL_FRACTION * this.#memory.capacity];
    for (const [first] of this.#waiting.values())
      if (first !== undefined) needs.push(first.expectedBytes - first.heldBytes + this.#unreservableBytes);
    // Aim for the largest need that evictions can meet. If they can meet none, the result is -Infinity.
    let missingBytes = Math.max(...needs.filter((bytes) => bytes <= free + evictableBytes)) - free;
    if (missingBytes <= 0) return;
    for (const body of [...this.#evictable].sort((a, b) => b.heldBytes - a.heldBytes)) {
      missingBytes -= body.heldBytes;
      this.#memory.evictions += 1;
      body.settle(
        tooSlowError(`at ${MINIMUM_RATE.bytes} bytes per ${MINIMUM_RATE.periodMs} ms while memory was short`),
      );
      if (missingBytes <= 0) return;
    }
  };

  get #unreservableBytes(): number {
    return (WAITING_FRACTION + SMALL_FRACTION) * this.#memory.capacity - this.#waitingBytes;
  }

  #append(body: Body, chunk: Uint8Array): void {
    if (body.state === 'settled' || chunk.length === 0) return;
    body.chunks.push(chunk);
    body.receivedBytes += chunk.length;
    const { receivedBytes, bytesMax, expectedBytes } = body;
    // By the rule of fair sharing (`leavesEnoughFree`), a growing body must leave as much free as it already holds.
    if (receivedBytes > bytesMax) body.settle(bodyTooLargeError(receivedBytes, bytesMax));
    else if (!this.#tryHold(body, Math.max(receivedBytes, body.heldBytes), /* leftFree */ body.heldBytes))
      body.settle(this.#fullError());
    else if (body.state === 'small' && receivedBytes > SMALL_BODY_BYTES && receivedBytes < expectedBytes)
      this.#reserveOrWait(body);
  }

  #reserveOrWait(body: Body): void {
    if (this.#waiting.userCount === 0 && this.#tryReserve(body)) return;
    if (this.#waitingBytes + body.heldBytes > WAITING_FRACTION * this.#memory.capacity) {
      body.settle(this.#fullError());
      return;
    }
    const user = body.user?.fairShare;
    this.#waiting.add(user, body);
    this.#waitingBytes += body.heldBytes;
    this.#setState(body, 'waiting');
    body.source.pause();
    this.#setTimer(body, () => body.settle(this.#fullError()), this.#timeoutMs);
    this.#retryTimer ??= this.#clock.after(RETRY_MS, this.#retry);
  }

  /** The pool does not report releases, so the waiting bodies poll it. */
  readonly #retry = (): void => {
    this.#waiting.serve((body) => this.#tryReserve(body));
    this.#retryTimer = this.#waiting.userCount === 0 ? undefined : this.#clock.after(RETRY_MS, this.#retry);
  };

  #tryReserve(body: Body): boolean {
    if (!this.#tryHold(body, body.expectedBytes, this.#unreservableBytes)) return false;
    this.#setState(body, 'reserved');
    this.#scheduleCheck(body);
    return true;
  }

  /** Raises what the body holds to `bytes`, if at least `leftFree` bytes of the pool remain free. */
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

  #setState(body: Body, nextState: Body['state']): void {
    const wasWaiting = body.state === 'waiting';
    if (body.state === 'reserved') this.#reserved.delete(body);
    if (nextState === 'reserved') this.#reserved.add(body);
    this.#evictable.delete(body);
    body.state = nextState;
    if (!wasWaiting) return;
    const user = body.user?.fairShare;
    this.#waiting.delete(user, body);
    this.#waitingBytes -= body.heldBytes;
    body.source.resume();
  }

  #release(body: Body): void {
    body.timer?.cancel();
    this.#setState(body, 'settled');
    this.#hold(body, 0);
  }

  #fullError(): EraftError {
    const limit = `the server's limit of ${this.#memory.capacity} bytes for buffered requests`;
    return new EraftError('ERAFT_OVERLOADED', `${limit} is reached; retry later`);
  }
}

function heldBytesOf(bodies: Iterable<Body>): number {
  return [...bodies].reduce((sum, body) => sum + body.heldBytes, 0);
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
