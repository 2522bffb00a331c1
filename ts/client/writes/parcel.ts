// Batches of writes that have not been sent yet, and the per-group queue in which they wait while the send window is
// full or the transport is down.
import type { EraftError, Outcome } from '../../base/errors.js';
import {
  BATCH_BYTES_EMPTY,
  COMMAND_HEADER_BYTES,
  CommandScratch,
  type DecodedCommand,
  decodeCommands,
  emptyWriteFrame,
  WRITE_FRAME_HEADERS_AT,
  writeFrameDataAt,
} from '../../proto/command-batch.js';
import { frameBody } from '../../proto/frame.js';
import { Spares } from '../../proto/scratch.js';
import type { WriteCall, WritePlace } from './call.js';

/** A buffer that holds the encoded command headers and data of a batch. */
interface CommandSource {
  copyHeaders(target: Uint8Array, at: number, from: number, to: number): number;
  copyData(target: Uint8Array, at: number, from: number, to: number): number;
}

/** Reads the commands from an already built frame. */
class FrameSource implements CommandSource {
  readonly frame: Buffer;
  readonly #dataAt: number;

  constructor(frame: Buffer, headers: number) {
    this.frame = frame;
    this.#dataAt = writeFrameDataAt(headers);
  }

  copyHeaders(target: Uint8Array, at: number, from: number, to: number): number {
    const start = WRITE_FRAME_HEADERS_AT;
    return this.#copy(target, at, start + from * COMMAND_HEADER_BYTES, start + to * COMMAND_HEADER_BYTES);
  }

  copyData(target: Uint8Array, at: number, from: number, to: number): number {
    return this.#copy(target, at, this.#dataAt + from, this.#dataAt + to);
  }

  #copy(target: Uint8Array, at: number, from: number, to: number): number {
    this.frame.copy(target, at, from, to);
    return at + to - from;
  }
}

/** A write that was taken out of its batch in order to be routed again. */
export interface LooseWrite {
  readonly call: WriteCall;
  readonly commands: readonly DecodedCommand[];
}

/** Decodes a frame back into individual writes. `calls` must be the calls with which the frame was sealed. */
export function looseWrites(frame: Buffer, calls: readonly WriteCall[]): LooseWrite[] {
  const commands = decodeCommands(frameBody(frame));
  return calls.map((call) => ({ call, commands: commands.slice(call.headersFrom, call.headersFrom + call.headers) }));
}

/**
 * The calls and encoded commands of one batch, independent of any session. The commands are in a scratch buffer while
 * the batch is open, and in a frame once it is sealed.
 */
export class WriteParcel implements WritePlace {
  readonly #queue: WriteQueue;
  /** The batch's position in the queue. A requeued batch returns to this position. */
  readonly order: number;
  calls: WriteCall[] = [];
  /** The number of deleteRange commands in the batch. */
  ranges = 0;
  /** Undefined once the batch is sealed and accepts no more calls. */
  scratch: CommandScratch | undefined;
  #frame: FrameSource | undefined;
  /** True if the frame contains exactly the commands of `calls`. */
  #whole = false;

  constructor(queue: WriteQueue, order: number, scratch: CommandScratch | undefined) {
    this.#queue = queue;
    this.order = order;
    this.scratch = scratch;
  }

  get lastRefusal(): EraftError | undefined {
    return this.#queue.lastRefusal();
  }

  /** Withdrawing a queued write is safe, because no copy of it can be applied. */
  withdraw(call: WriteCall): Outcome {
    this.#queue.forget(call);
    return 'not-applied';
  }

  /**
   * Builds the frame for the calls that are still pending, or returns undefined if there are none. The caller fills in
   * the session and the frame header.
   *
   * A requeued batch reuses its frame if all of its calls are still pending.
   */
  seal(): Buffer | undefined {
    const source: CommandSource | undefined = this.scratch ?? this.#frame;
    if (source === undefined) throw new Error('cannot seal a batch without commands');
    let headers = 0;
    let dataBytes = 0;
    let live = 0;
    for (const call of this.calls) {
      if (call.done) continue;
      headers += call.headers;
      dataBytes += call.dataBytes;
      live++;
    }
    if (live === 0) return undefined;
    if (this.#frame !== undefined && this.#whole && live === this.calls.length) return this.#frame.frame;
    const frame = emptyWriteFrame(headers, dataBytes);
    const dataAt = writeFrameDataAt(headers);
    if (this.scratch !== undefined && live === this.calls.length) {
      source.copyHeaders(frame, WRITE_FRAME_HEADERS_AT, 0, headers);
      source.copyData(frame, dataAt, 0, dataBytes);
    } else {
      this.#compact(source, frame, dataAt);
    }
    this.#frame = new FrameSource(frame, headers);
    this.#whole = true;
    return frame;
  }

  #compact(source: CommandSource, frame: Buffer, dataAt: number): void {
    const live = this.calls.filter((call) => !call.done);
    let headersTo = WRITE_FRAME_HEADERS_AT;
    let dataTo = dataAt;
    for (const call of live) {
      const headersAt = (headersTo - WRITE_FRAME_HEADERS_AT) / COMMAND_HEADER_BYTES;
      const bytesAt = dataTo - dataAt;
      headersTo = source.copyHeaders(frame, headersTo, call.headersFrom, call.headersFrom + call.headers);
      dataTo = source.copyData(frame, dataTo, call.dataFrom, call.dataFrom + call.dataBytes);
      call.headersFrom = headersAt;
      call.dataFrom = bytesAt;
    }
    this.calls = live;
  }

  /** Returns the pending calls as individual writes. Their commands still point into this batch's frame. */
  dissolve(): LooseWrite[] {
    const frame = this.seal();
    return frame === undefined ? [] : looseWrites(frame, this.calls);
  }

  /** Returns a new batch with just one call of this sealed batch. */
  alone(call: WriteCall): WriteParcel {
    const parcel = new WriteParcel(this.#queue, this.order, undefined);
    parcel.#frame = this.#frame;
    parcel.calls = [call];
    return parcel;
  }
}

/**
 * The size of the unsent writes of all groups, and a pool of encoding buffers. The router checks its limits against
 * this before it accepts a write.
 */
export class Backlog {
  calls = 0;
  /** The encoded size of the writes. */
  bytes = 0;
  readonly spares = new Spares(() => new CommandScratch());

  enter(call: WriteCall): void {
    this.calls++;
    this.bytes += weight(call);
  }

  leave(call: WriteCall): void {
    this.calls--;
    this.bytes -= weight(call);
  }
}

/** A FIFO queue of unsent batches. New calls are added to the last batch. */
export class WriteQueue {
  readonly #parcels: WriteParcel[] = [];
  readonly #backlog: Backlog;
  #order = 0;
  #calls = 0;
  /** Returns the most recent error that prevented sending. */
  readonly lastRefusal: () => EraftError | undefined;

  constructor(backlog: Backlog, lastRefusal: () => EraftError | undefined) {
    this.#backlog = backlog;
    this.lastRefusal = lastRefusal;
  }

  get parcels(): readonly WriteParcel[] {
    return this.#parcels;
  }

  /** Returns the batch that accepts new calls, and starts one if necessary. */
  open(): WriteParcel {
    const last = this.#parcels.at(-1);
    return last?.scratch === undefined ? this.openNew() : last;
  }

  /** Starts a new batch, which receives all following calls. */
  openNew(): WriteParcel {
    const parcel = new WriteParcel(this, this.#order++, this.#backlog.spares.take());
    this.#parcels.push(parcel);
    return parcel;
  }

  /** Registers a call whose commands were encoded into `batch`. */
  enter(parcel: WriteParcel, call: WriteCall): void {
    parcel.calls.push(call);
    this.#count(parcel, call);
  }

  #count(parcel: WriteParcel, call: WriteCall): void {
    call.place = parcel;
    this.#calls++;
    this.#backlog.enter(call);
  }

  forget(call: WriteCall): void {
    this.#calls--;
    this.#backlog.leave(call);
  }

  /** True if the next batch contains a deleteRange command. */
  get beginsWithRanges(): boolean {
    return (this.#parcels[0]?.ranges ?? 0) > 0;
  }

  /** Removes and seals the first batch that still has a pending call. */
  take(): { parcel: WriteParcel; frame: Buffer } | undefined {
    for (let parcel = this.#parcels.shift(); parcel !== undefined; parcel = this.#parcels.shift()) {
      const frame = parcel.seal();
      this.#recycle(parcel);
      if (frame === undefined) continue;
      for (const call of parcel.calls) if (!call.done) this.forget(call);
      return { parcel, frame };
    }
    return undefined;
  }

  #recycle(parcel: WriteParcel): void {
    const { scratch } = parcel;
    if (scratch === undefined) return;
    parcel.scratch = undefined;
    this.#backlog.spares.giveBack(scratch);
  }

  /** Empties the queue, and returns its pending calls as individual writes. */
  dissolve(): LooseWrite[] {
    const loose: LooseWrite[] = [];
    for (let taken = this.take(); taken !== undefined; taken = this.take()) loose.push(...taken.parcel.dissolve());
    return loose;
  }

  /**
   * Returns a dequeued batch to its original position. The caller must be sure that no copy that was sent can ever be
   * applied.
   */
  putBack(parcel: WriteParcel): void {
    let at = this.#parcels.length;
    while (at > 0 && (this.#parcels[at - 1]?.order ?? 0) > parcel.order) at--;
    this.#parcels.splice(at, 0, parcel);
    for (const call of parcel.calls) if (!call.done) this.#count(parcel, call);
  }

  /** True if the queue holds no pending calls. */
  get isEmpty(): boolean {
    return this.#calls === 0;
  }
}

/** Returns the lowest `order` among the calls that may still be applied, or Infinity if there are none. */
export function firstOrderOf(parcels: readonly WriteParcel[]): number {
  let first = Number.POSITIVE_INFINITY;
  for (const { calls } of parcels) for (const { isOpen, order } of calls) if (isOpen && order < first) first = order;
  return first;
}

function weight(call: WriteCall): number {
  return call.headers * COMMAND_HEADER_BYTES + call.dataBytes;
}

/** Returns the size of a batch that contains only this call. */
export function batchBytesAlone(call: WriteCall): number {
  return BATCH_BYTES_EMPTY + weight(call);
}
