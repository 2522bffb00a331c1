import { EraftError, type ErrorCode } from '../base/errors.js';
import { encodeError } from '../proto/control-frames.js';
import { FRAME } from '../proto/frame.js';
import type { Reader, Requester } from './requester.js';

/** Counts the frames and bytes of a class of pending requests, against limits on both. */
export class Gauge {
  readonly framesMax: number;
  readonly bytesMax: number;
  frames = 0;
  bytes = 0;

  constructor(framesMax: number, bytesMax: number) {
    this.framesMax = framesMax;
    this.bytesMax = bytesMax;
  }

  admits(bytes: number): boolean {
    return this.frames < this.framesMax && this.bytes + bytes <= this.bytesMax;
  }
}

/**
 * `held` if the request has not left this node's queues. `in-doubt` if it may have reached a log, so that a failure has
 * an unknown outcome.
 */
export type Fate = 'held' | 'in-doubt';

/** A request that awaits its response. It receives exactly one response, or none if the requester has disconnected. */
export class Pending {
  readonly kind: number;
  readonly group: number;
  readonly request: number;
  /** In milliseconds, on the node's clock. */
  readonly deadline: number;
  readonly from: Requester;
  fate: Fate = 'held';
  /**
   * True if a peer or a directly connected client sent the request to this node as the leader. If this node is not the
   * leader, it rejects the request instead of forwarding it.
   */
  isForeign = false;
  /**
   * The error message to use if the request times out. A function is evaluated at that time. Null selects a default
   * message.
   */
  waitsFor: string | (() => string) | null = null;
  /** Observes each response before it is sent, including a late response that is not delivered. */
  onReply: ((frame: Uint8Array, heard: boolean) => void) | null = null;
  /**
   * Intercepts the next response, once. If it returns true, the response is discarded and the request stays pending.
   */
  divert: ((frame: Uint8Array) => boolean) | null = null;
  /** True for a step of two-phase commit. Other requests wait for such steps, so they have their own budget. */
  isOfLoan = false;
  #answered = false;
  #gauge: Gauge | null = null;
  #bytes = 0;

  constructor(from: Requester, kind: number, group: number, request: number, deadline: number) {
    this.from = from;
    this.kind = kind;
    this.group = group;
    this.request = request;
    this.deadline = deadline;
  }

  /**
   * Returns true if the request already has a response or its requester has disconnected. In that case it also releases
   * the request's budget, and the caller should drop the request.
   *
   * There is no disconnect event, so disconnects are detected here, at the latest when the deadline passes.
   */
  abandoned(): boolean {
    if (!this.#answered && this.from.alive) return false;
    this.discharge();
    return true;
  }

  get reader(): Reader {
    return this.from.reader ?? this.from;
  }

  get isWrite(): boolean {
    return this.kind === FRAME.write;
  }

  /** A watch can wait indefinitely, so it must not use up capacity that other requests need. */
  get isWatch(): boolean {
    return this.kind === FRAME.watch;
  }

  /** True for a request that changes membership, placement or users. */
  isChange = false;

  /** True if the request may take effect even though it fails with an error. */
  get isInDoubt(): boolean {
    return this.fate === 'in-doubt' && (this.isWrite || this.isChange);
  }

  /** Counts the request in `budget` until it has a response. Releases any previous budget. */
  charge(gauge: Gauge, bytes: number): void {
    this.discharge();
    this.#gauge = gauge;
    this.#bytes = bytes;
    gauge.frames++;
    gauge.bytes += bytes;
  }

  /** Moves the request's charge to `budget`. Returns false and changes nothing if that budget is full. */
  moveTo(gauge: Gauge): boolean {
    if (this.#gauge === null || this.#gauge === gauge) return true;
    if (!gauge.admits(this.#bytes)) return false;
    this.charge(gauge, this.#bytes);
    return true;
  }

  /** Sends the response. `frame` is a whole frame, valid only during the call. */
  reply(frame: Uint8Array): void {
    const { divert } = this;
    this.divert = null;
    if (divert?.(frame) === true) return;
    if (this.onReply !== null) this.onReply(frame, !this.#answered && this.from.alive);
    if (this.#answered) return;
    this.#answered = true;
    this.discharge();
    if (this.from.alive) this.from.reply(frame);
  }

  fail(error: EraftError): void {
    if (this.#answered) return;
    this.reply(encodeError(error, this.group, this.request));
  }

  /**
   * Fails the request because its deadline has passed.
   *
   * @param noLeaderReason - Explains why the group has no leader, if that is the case.
   * @returns The error code, or null if the request already had a response.
   */
  expire(noLeader?: string): ErrorCode | null {
    if (this.#answered) return null;
    const code = this.#lateCode();
    const reason = typeof this.waitsFor === 'function' ? this.waitsFor() : this.waitsFor;
    this.fail(new EraftError(code, reason ?? noLeader ?? LATE[code]));
    return code;
  }

  #lateCode(): keyof typeof LATE {
    if (!this.isWrite && !this.isInDoubt && this.kind !== FRAME.members) return 'ERAFT_READ_TIMEOUT';
    return this.fate === 'in-doubt' ? 'ERAFT_TIMEOUT' : 'ERAFT_UNAVAILABLE';
  }

  discharge(): void {
    if (this.#gauge === null) return;
    this.#gauge.frames--;
    this.#gauge.bytes -= this.#bytes;
    this.#gauge = null;
  }
}

const LATE = {
  ERAFT_TIMEOUT: 'the write timed out before it was confirmed. It may have been applied',
  ERAFT_READ_TIMEOUT: 'the leader did not respond in time',
  ERAFT_UNAVAILABLE: 'the write timed out before it reached the leader',
} as const;

const SLOT_MS = 32;
const SLOTS = 256;

/**
 * A timer wheel with the deadlines of all pending requests. Adding a request costs one array push, and a request that
 * completes in time needs no removal.
 */
export class Deadlines {
  readonly #slots: Pending[][] = Array.from({ length: SLOTS }, () => []);
  /**
   * The requests added since the last tick. Most complete before the next tick, and the wheel would keep them in memory
   * for seconds.
   */
  #young: Pending[] = [];
  #slot: number;

  constructor(now: number) {
    this.#slot = Math.floor(now / SLOT_MS);
  }

  add(pending: Pending): void {
    this.#young.push(pending);
  }

  #place(pending: Pending): void {
    // Use the slot after the deadline's slot, so that all deadlines in a slot have passed when it is processed.
    const slot = Math.floor(pending.deadline / SLOT_MS) + 1;
    const near = Math.min(Math.max(slot, this.#slot + 1), this.#slot + SLOTS - 1);
    this.#slots[near % SLOTS]?.push(pending);
  }

  /** Fails all requests that are still pending. */
  failAll(error: (inDoubt: boolean) => EraftError): void {
    const all = [...this.#slots, this.#young].flatMap((slot) => slot.splice(0));
    for (const pending of all) pending.fail(error(pending.isInDoubt));
  }

  /** Calls `onExpired` for each pending request whose deadline has passed. */
  advance(now: number, late: (pending: Pending) => void): void {
    for (const pending of this.#young) if (!pending.abandoned()) this.#place(pending);
    this.#young = [];
    const to = Math.floor(now / SLOT_MS);
    const from = Math.max(this.#slot + 1, to - SLOTS + 1);
    this.#slot = Math.max(this.#slot, to);
    for (let slot = from; slot <= to; slot++) {
      const place = slot % SLOTS;
      const due = this.#slots[place] ?? [];
      if (due.length === 0) continue;
      this.#slots[place] = [];
      for (const pending of due) {
        if (pending.abandoned()) continue;
        if (pending.deadline <= now) late(pending);
        else this.#place(pending);
      }
    }
  }
}
