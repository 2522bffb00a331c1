import { EraftError, type ErrorCode } from '../base/errors.js';
import { encodeError } from '../proto/connection-frames.js';
import { FRAME } from '../proto/frame.js';
import type { FairShare } from './auth/quota.js';
import type { RequestBudget } from './request-budget.js';
import type { Requester, ResponseSink } from './requester.js';

/**
 * `queued` if the request has not left this node's queues. `dispatched` if it has been proposed or forwarded, so that
 * it may take effect even if it fails.
 */
export type DispatchState = 'queued' | 'dispatched';

/**
 * A request that awaits its response. It receives exactly one response, or none if the requester has disconnected.
 * While it waits, it is charged to a `RequestBudget`, which bounds the node's memory use.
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
  /** The requesting user's share of the budgets. Undefined if the user has no such limit, or is not known here. */
  readonly fairShare: FairShare | undefined;
  dispatchState: DispatchState = 'queued';
  /**
   * True if the sender (a forwarding peer, or a client that routes its own requests) expects this node to be the
   * leader. On any other node, the request is rejected instead of forwarded.
   */
  isLeaderOnly = false;
  /**
   * The error message to use if the request times out. A function is evaluated at that time. Null selects a default
   * message.
   */
  timeoutReason: string | (() => string) | null = null;
  /**
   * Observes each response before it is sent. `isDelivered` is false if the request already has a response, such as a
   * timeout, or if the requester has disconnected.
   */
  onReply: ((frame: Uint8Array, isDelivered: boolean) => void) | null = null;
  /** Set while a watch waits. Makes it receive its response now, because its client has cancelled it. */
  onCancel: (() => void) | null = null;
  /**
   * Intercepts the next response, once. If it returns true, the response is discarded and the request stays pending.
   */
  interceptReply: ((frame: Uint8Array) => boolean) | null = null;
  /**
   * True for a step of a cross-shard transaction's two-phase commit. Such steps have their own budget. Otherwise,
   * requests that wait for the transaction's locks could fill the budget and keep it from finishing.
   */
  isTxnStep = false;
  /** True for a proposed write with a range deletion, which can take long to execute. */
  deletesRange = false;
  #hasReplied = false;
  #budget: RequestBudget | null = null;
  #chargedBytes = 0;

  constructor(requester: Requester, kind: number, group: number, requestId: number, deadline: number) {
    this.requester = requester;
    this.fairShare = requester.caller?.fairShare;
    this.kind = kind;
    this.group = group;
    this.requestId = requestId;
    this.deadline = deadline;
  }

  /**
   * Returns true if the request already has a response or its requester has disconnected. In that case it also releases
   * the request's budget, and the caller should drop the request.
   *
   * There is no disconnect event, so disconnects are detected here, at the latest when the deadline passes.
   */
  releaseIfAbandoned(): boolean {
    if (!this.#hasReplied && this.requester.alive) return false;
    this.releaseBudget();
    return true;
  }

  /**
   * The connection on which the response is sent, and to which backpressure applies. A requester has a separate `sink`
   * only if it shares its connection with others.
   */
  get sink(): ResponseSink {
    return this.requester.sink ?? this.requester;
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

  /** True for a request that changes membership, placement or users. */
  isAdminChange = false;

  /** True if the request may take effect even though it fails with an error. */
  get mayBeApplied(): boolean {
    return this.dispatchState === 'dispatched' && (this.isWrite || this.isAdminChange);
  }

  /** Returns half of the remaining time, so that this node can still respond if a peer that it asks times out. */
  peerTimeoutMs(now: number): number {
    return Math.max(1, (this.deadline - now) / 2);
  }

  /** Counts the request in `budget` until it has a response. Releases any previous budget. */
  charge(budget: RequestBudget, bytes: number): void {
    this.releaseBudget();
    this.#budget = budget;
    this.#chargedBytes = bytes;
    budget.adjust(this, 1, bytes);
  }

  /** Moves the request's charge, if any, to `budget`. Returns false and changes nothing if that budget is full. */
  moveToBudget(budget: RequestBudget): boolean {
    if (this.#budget === null || this.#budget === budget) return true;
    if (!budget.hasCapacityFor(this, this.#chargedBytes)) return false;
    this.charge(budget, this.#chargedBytes);
    return true;
  }

  /** Sends the response. `frame` is a whole frame, valid only during the call. */
  reply(frame: Uint8Array): void {
    const { interceptReply } = this;
    this.interceptReply = null;
    if (interceptReply?.(frame) === true) return;
    if (this.onReply !== null) this.onReply(frame, !this.#hasReplied && this.requester.alive);
    if (this.#hasReplied) return;
    this.#hasReplied = true;
    this.releaseBudget();
    if (this.requester.alive) this.requester.reply(frame);
  }

  fail(error: EraftError): void {
    if (this.#hasReplied) return;
    this.reply(encodeError(error, this.group, this.requestId));
  }

  /**
   * Fails the request because its deadline has passed.
   *
   * @param noLeaderReason - Explains why the group has no leader, if that is the case.
   * @returns The error code, or null if the request already had a response.
   */
  expire(noLeaderReason?: string): ErrorCode | null {
    if (this.#hasReplied) return null;
    const code = this.#timeoutCode();
    const reason = typeof this.timeoutReason === 'function' ? this.timeoutReason() : this.timeoutReason;
    this.fail(new EraftError(code, reason ?? noLeaderReason ?? TIMEOUT_MESSAGES[code]));
    return code;
  }

  #timeoutCode(): keyof typeof TIMEOUT_MESSAGES {
    // Writes, membership requests and dispatched admin changes get ERAFT_TIMEOUT once they are dispatched, and
    // ERAFT_UNAVAILABLE before. All other requests get ERAFT_READ_TIMEOUT.
    if (!this.isWrite && !this.mayBeApplied && this.kind !== FRAME.members) return 'ERAFT_READ_TIMEOUT';
    return this.dispatchState === 'dispatched' ? 'ERAFT_TIMEOUT' : 'ERAFT_UNAVAILABLE';
  }

  releaseBudget(): void {
    if (this.#budget === null) return;
    this.#budget.adjust(this, -1, -this.#chargedBytes);
    this.#budget = null;
  }
}

const TIMEOUT_MESSAGES = {
  ERAFT_TIMEOUT: 'the write timed out before it was confirmed. It may have been applied',
  ERAFT_READ_TIMEOUT: 'the leader did not respond in time',
  ERAFT_UNAVAILABLE: 'the write timed out before it reached the leader',
} as const;

// The time span of one slot of `DeadlineWheel`, and the number of slots.
const SLOT_MS = 32;
const SLOTS = 256;

/**
 * A timer wheel with the deadlines of all pending requests. Adding a request costs one array push, and a request that
 * completes in time needs no removal.
 */
export class DeadlineWheel {
  readonly #slots: PendingRequest[][] = Array.from({ length: SLOTS }, () => []);
  /**
   * The requests added since the last `advance`. They are not in a slot yet, because most complete before the next
   * `advance`, and a slot would keep them in memory for seconds.
   */
  #recent: PendingRequest[] = [];
  /** The last slot that was processed. Slots are numbered from time zero, and slot n is stored at index `n % SLOTS`. */
  #currentSlot: number;

  constructor(now: number) {
    this.#currentSlot = Math.floor(now / SLOT_MS);
  }

  add(pending: PendingRequest): void {
    this.#recent.push(pending);
  }

  #insert(pending: PendingRequest): void {
    // Use the slot after the deadline's slot, so that all deadlines in a slot have passed when it is processed.
    const slot = Math.floor(pending.deadline / SLOT_MS) + 1;
    // A deadline beyond the wheel's range goes into the last slot, and is inserted again from there.
    const clampedSlot = Math.min(Math.max(slot, this.#currentSlot + 1), this.#currentSlot + SLOTS - 1);
    this.#slots[clampedSlot % SLOTS]?.push(pending);
  }

  /** Fails all requests that are still pending. `inDoubt` is true for a request that may have been applied. */
  failAll(makeError: (inDoubt: boolean) => EraftError): void {
    const all = [...this.#slots, this.#recent].flatMap((slot) => slot.splice(0));
    for (const pending of all) pending.fail(makeError(pending.mayBeApplied));
  }

  /** Calls `onExpired` for each pending request whose deadline has passed. */
  advance(now: number, onExpired: (pending: PendingRequest) => void): void {
    for (const pending of this.#recent) if (!pending.releaseIfAbandoned()) this.#insert(pending);
    this.#recent = [];
    const lastSlot = Math.floor(now / SLOT_MS);
    const firstSlot = Math.max(this.#currentSlot + 1, lastSlot - SLOTS + 1);
    this.#currentSlot = Math.max(this.#currentSlot, lastSlot);
    for (let slot = firstSlot; slot <= lastSlot; slot++) {
      const slotIndex = slot % SLOTS;
      const due = this.#slots[slotIndex] ?? [];
      if (due.length === 0) continue;
      this.#slots[slotIndex] = [];
      for (const pending of due) {
        if (pending.releaseIfAbandoned()) continue;
        if (pending.deadline <= now) onExpired(pending);
        else this.#insert(pending);
      }
    }
  }
}
