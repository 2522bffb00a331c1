import { EraftError, type ErrorCode } from '../base/errors.js';
import { encodeError } from '../proto/control-frames.js';
import { FRAME } from '../proto/frame.js';
import type { Reader, Requester } from './requester.js';

/** Frames and bytes that are held for somebody, against their limits. */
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

/** Whether a frame may have reached a log by now: what decides between two honest answers. */
export type Fate = 'held' | 'in-doubt';

/** One request that has not been answered. It is answered exactly once, or not at all when the asker has gone. */
export class Pending {
  readonly kind: number;
  readonly group: number;
  readonly request: number;
  /** On the host's clock; ms. */
  readonly deadline: number;
  readonly from: Requester;
  fate: Fate = 'held';
  /** Sent to this node as the leader, by somebody who knows other ways: it is refused rather than passed on. */
  isForeign = false;
  /** What it waits for, if that is not the leader: told when it is late. A function is asked then. */
  waitsFor: string | (() => string) | null = null;
  /** Sees every answer first, also one that comes too late to be heard. */
  onReply: ((frame: Uint8Array, heard: boolean) => void) | null = null;
  /** Is asked about the next answer, once. True: that is none, and the request goes on. */
  divert: ((frame: Uint8Array) => boolean) | null = null;
  /** A step of a loan: others wait for it. */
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
   * Has it been answered, or has the asker gone? Then whoever holds it lets go, and it counts in no gauge any more: an
   * asker that goes is not told to us, so this is where it is found out, at its deadline at the latest.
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

  /** It waits for as long as nothing happens, so it must take no place that others need. */
  get isWatch(): boolean {
    return this.kind === FRAME.watch;
  }

  /** Members or shards are to be other ones. */
  isChange = false;

  /** May what it asks for happen, whatever it is answered? */
  get isInDoubt(): boolean {
    return this.fate === 'in-doubt' && (this.isWrite || this.isChange);
  }

  /** Counts it in `gauge`, and no longer in the one before, until it is answered. */
  charge(gauge: Gauge, bytes: number): void {
    this.discharge();
    this.#gauge = gauge;
    this.#bytes = bytes;
    gauge.frames++;
    gauge.bytes += bytes;
  }

  /** Counts it in `gauge` instead. False: that is full, and nothing has changed. */
  moveTo(gauge: Gauge): boolean {
    if (this.#gauge === null || this.#gauge === gauge) return true;
    if (!gauge.admits(this.#bytes)) return false;
    this.charge(gauge, this.#bytes);
    return true;
  }

  /** A whole frame, valid during the call. */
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
   * Its deadline has passed.
   *
   * @param noLeader - why there is no leader, if there is none
   * @returns the code that it was answered with; null: it had been answered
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

  /** Nobody here holds anything for it any more. */
  discharge(): void {
    if (this.#gauge === null) return;
    this.#gauge.frames--;
    this.#gauge.bytes -= this.#bytes;
    this.#gauge = null;
  }
}

const LATE = {
  ERAFT_TIMEOUT: 'the write was not confirmed in time: it may have happened',
  ERAFT_READ_TIMEOUT: 'the leader did not answer',
  ERAFT_UNAVAILABLE: 'the write could not be handed to the leader in time',
} as const;

const SLOT_MS = 32;
const SLOTS = 256;

/**
 * Everything that is pending, wherever it waits, in one timer wheel by deadline: putting one in costs a push, and nothing when it is
 * answered in time.
 */
export class Deadlines {
  readonly #slots: Pending[][] = Array.from({ length: SLOTS }, () => []);
  /** Since the last tick. Most are answered by the next one: in the wheel they would outlive their use by seconds. */
  #young: Pending[] = [];
  #slot: number;

  constructor(now: number) {
    this.#slot = Math.floor(now / SLOT_MS);
  }

  add(pending: Pending): void {
    this.#young.push(pending);
  }

  #place(pending: Pending): void {
    // In the slot behind the deadline's own, so that a slot's deadlines have all passed when it is looked at.
    const slot = Math.floor(pending.deadline / SLOT_MS) + 1;
    const near = Math.min(Math.max(slot, this.#slot + 1), this.#slot + SLOTS - 1);
    this.#slots[near % SLOTS]?.push(pending);
  }

  /** Answers all that is still open. */
  failAll(error: (inDoubt: boolean) => EraftError): void {
    const all = [...this.#slots, this.#young].flatMap((slot) => slot.splice(0));
    for (const pending of all) pending.fail(error(pending.isInDoubt));
  }

  /** Calls `late` with whatever is still open and past its deadline. */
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
