// A request from its arrival to its response. A pool (pools.ts) bounds the memory that it holds while it waits, and
// routing/deadline-wheel.ts enforces its deadline.

import { EraftError, type ErrorCode, errorMessage } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import type { Pool } from '../base/pool.js';
import { encodeError } from '../proto/connection-frames.js';
import { FRAME } from '../proto/frame.js';
import type { FairShare } from './auth/quota.js';
import { type Requester, type ResponseSink, sinkOf } from './requester.js';

/** The estimated memory of a pending request besides its frame: its objects, list entries and callbacks. */
export const REQUEST_OVERHEAD_BYTES = 512;

/** `withhold` discards a response, and leaves its request pending. */
export type ResponseAction = 'send' | 'withhold';

/** Sees a request's responses before they are sent, whatever produced them: the state machine, a peer or a timeout. */
export interface ResponseInterceptor {
  onResponse(pending: PendingRequest, response: Uint8Array): ResponseAction;
}

/** What a request needs from its node in order to be rejected. `Router` implements it. */
export interface Rejector {
  countRejection(code: ErrorCode): void;
  /** Returns an ERAFT_NOT_LEADER error that names the group's leader, if it is known. */
  notLeaderError(group: number): EraftError;
}

/**
 * A request that awaits its response. It receives exactly one response, or none if the requester has disconnected.
 * While it waits, it is charged to a `Pool`, which bounds the node's memory use.
 */
export class PendingRequest {
  /** The type of the request frame, one of the `FRAME` constants. */
  readonly kind: number;
  /** The id of the Raft group to which the request is addressed. */
  readonly group: number;
  readonly requestId: number;
  /** In milliseconds, on the node's clock. */
  readonly deadline: number;
  /** The sender of the request, which receives the response. */
  readonly requester: Requester;
  /** The requesting user's share of the pools. Undefined if the user has no such limit, or is not known here. */
  readonly fairShare: FairShare | undefined;
  /**
   * True if the sender (a forwarding peer, or a client that routes its own requests) expects this node to be the
   * leader. On any other node, the request is rejected instead of forwarded.
   */
  mustNotForward = false;
  /**
   * The error message to use if the request times out. A function is evaluated at that time. Null selects a default
   * message.
   */
  timeoutReason: string | (() => string) | null = null;
  /**
   * True for a step of a cross-shard transaction's two-phase commit. Such steps have their own pool. Otherwise,
   * requests that wait for the transaction's locks could fill the pool and keep it from finishing.
   */
  isTxnStep = false;
  /** True for a proposed write with a range deletion, which can take long to execute. */
  deletesRange = false;
  /** True for a request that changes membership, placement or users. */
  isAdminChange = false;
  /** Decides whether the result that the local replica has read may be sent (reads/overdue-reads.ts). */
  checkReadResult: ((frame: Uint8Array) => ResponseAction) | undefined;
  readonly #rejector: Rejector;
  #interceptor: ResponseInterceptor | undefined;
  #observer: ((frame: Uint8Array, isDelivered: boolean) => void) | undefined;
  #endWait: (() => void) | undefined;
  #isDispatched = false;
  #hasReplied = false;
  #pool: Pool | undefined;
  #frameBytes = 0;

  constructor(rejector: Rejector, from: Requester, kind: number, group: number, requestId: number, deadline: number) {
    this.#rejector = rejector;
    this.requester = from;
    this.fairShare = from.caller?.fairShare;
    this.kind = kind;
    this.group = group;
    this.requestId = requestId;
    this.deadline = deadline;
  }

  /**
   * Returns true if the request already has a response or its requester has disconnected. In that case it also releases
   * the request's charge, and the caller should drop the request.
   *
   * There is no disconnect event, so disconnects are detected here, at the latest when the deadline passes.
   */
  releaseIfAbandoned(): boolean {
    if (!this.#hasReplied && this.requester.alive) return false;
    this.releaseCharge();
    return true;
  }

  get sink(): ResponseSink {
    return sinkOf(this.requester);
  }

  /** True if the requester expects a response soon, which is not the case for a watch. */
  get isInProgress(): boolean {
    return !this.#hasReplied && this.requester.alive && !this.isWatch;
  }

  get isWrite(): boolean {
    return this.kind === FRAME.write;
  }

  /**
   * True for a request that waits for changes to keys. It can wait indefinitely, so callers give it separate limits.
   */
  get isWatch(): boolean {
    return this.kind === FRAME.watch;
  }

  /** True once the request has left this node's queues: it has been proposed or forwarded. */
  get isDispatched(): boolean {
    return this.#isDispatched;
  }

  markDispatched(): void {
    this.#isDispatched = true;
  }

  /** Records that the dispatched attempt had no effect, so a later timeout need not report an unknown outcome. */
  markNotApplied(): void {
    this.#isDispatched = false;
  }

  /** True if the request may take effect even though it fails with an error. */
  get mayBeApplied(): boolean {
    return this.#isDispatched && (this.isWrite || this.isAdminChange);
  }

  /** Returns half of the remaining time, so that this node can still respond if a peer that it asks times out. */
  peerTimeoutMs(now: number): number {
    return Math.max(1, (this.deadline - now) / 2);
  }

  fitsIn(pool: Pool, frameBytes: number): boolean {
    return pool.admits(costIn(pool, frameBytes), this);
  }

  /** Counts the request in `pool` until it has a response. Releases any previous charge. */
  charge(pool: Pool, frameBytes: number): void {
    this.releaseCharge();
    this.#pool = pool;
    this.#frameBytes = frameBytes;
    pool.adjust(costIn(pool, frameBytes), this, 1);
  }

  /** Moves the request's charge, if any, to `pool`. Returns false and changes nothing if that pool is full. */
  moveToPool(pool: Pool): boolean {
    if (this.#pool === undefined || this.#pool === pool) return true;
    if (!this.fitsIn(pool, this.#frameBytes)) return false;
    this.charge(pool, this.#frameBytes);
    return true;
  }

  /** Sets the request's only interceptor, which sees all further responses. */
  interceptWith(interceptor: ResponseInterceptor): void {
    this.#interceptor = interceptor;
  }

  /**
   * Sets the request's only observer. `isDelivered` is false if the request already has a response, or if the requester
   * has disconnected.
   */
  observeResponses(observer: (frame: Uint8Array, isDelivered: boolean) => void): void {
    this.#observer = observer;
  }

  /** Drops a response that has become invalid. The observer still sees it, to release what it refers to. */
  discard(frame: Uint8Array): void {
    this.#observer?.(frame, /* isDelivered */ false);
  }

  /** Called when a watch starts to wait. If its client cancels it, `endWait` must make it receive its response. */
  waitCancellably(endWait: () => void): void {
    this.#endWait = endWait;
  }

  cancel(): void {
    this.#endWait?.();
  }

  /** Sends the response. `frame` is a whole frame, valid only during the call. */
  reply(frame: Uint8Array): void {
    if (this.#interceptor?.onResponse(this, frame) === 'withhold') return;
    this.#observer?.(frame, !this.#hasReplied && this.requester.alive);
    if (this.#hasReplied) return;
    this.#hasReplied = true;
    this.releaseCharge();
    if (this.requester.alive) this.requester.reply(frame);
  }

  /** Responds with an error that the metrics do not count as a rejection. */
  fail(error: EraftError): void {
    if (this.#hasReplied) return;
    this.reply(encodeError(error, this.group, this.requestId));
  }

  /** Responds with an error, and counts it. A lock conflict is retried, so it does not count. */
  reject(error: EraftError): void {
    if (error.code !== 'ERAFT_KEY_LOCKED' && error.code !== 'ERAFT_KEY_QUEUED')
      this.#rejector.countRejection(error.code);
    this.fail(error);
  }

  /** Responds with ERAFT_NOT_LEADER: the request had no effect. */
  rejectNotLeader(): void {
    this.reject(this.#rejector.notLeaderError(this.group));
  }

  /** Responds with a timeout. `noLeaderReason` explains why the group has no leader, if that is the case. */
  expire(noLeaderReason?: string): void {
    if (this.#hasReplied) return;
    const code = this.#timeoutCode();
    const reason = typeof this.timeoutReason === 'function' ? this.timeoutReason() : this.timeoutReason;
    this.reject(new EraftError(code, reason ?? noLeaderReason ?? TIMEOUT_MESSAGES[code]));
  }

  #timeoutCode(): keyof typeof TIMEOUT_MESSAGES {
    // Writes, membership requests and dispatched admin changes get ERAFT_TIMEOUT once they are dispatched, and
    // ERAFT_UNAVAILABLE before. All other requests get ERAFT_READ_TIMEOUT.
    if (!this.isWrite && !this.mayBeApplied && this.kind !== FRAME.members) return 'ERAFT_READ_TIMEOUT';
    return this.#isDispatched ? 'ERAFT_TIMEOUT' : 'ERAFT_UNAVAILABLE';
  }

  releaseCharge(): void {
    this.#pool?.adjust(-costIn(this.#pool, this.#frameBytes), this, -1);
    this.#pool = undefined;
  }
}

const TIMEOUT_MESSAGES = {
  ERAFT_TIMEOUT: 'the write timed out before it was confirmed. It may have been applied',
  ERAFT_READ_TIMEOUT: 'the leader did not respond in time',
  ERAFT_UNAVAILABLE: 'the write timed out before it reached the leader',
} as const;

/** Converts an exception from a request handler into the error that is sent to the client. */
export function asEraftError(error: unknown): EraftError {
  if (EraftError.is(error)) return error;
  const message = errorMessage(error);
  return new EraftError('ERAFT_FAILED', message, { cause: error, outcome: 'not-applied' });
}

/**
 * Returns the bytes that a request is charged in `pool`. A Redis request can be larger than a small pool. It then
 * counts as just over half of the pool, so that one oversized request at a time is admitted even if the pool is never
 * empty.
 */
export function costIn(pool: Pool, frameBytes: number): number {
  const bytes = Math.min(frameBytes, Math.max(LIMITS.batchBytesMax, Math.ceil(pool.capacity / 2)));
  return Math.max(bytes + REQUEST_OVERHEAD_BYTES, pool.itemMin);
}
