// Reads a ResultBatch, the response to one CommandBatch, in one pass and without allocating an object per command.

import { type OwnedBytes, toLatin1 } from '../base/bytes.js';
import { type CollectionType, collectionTypeOf } from './collection-type.js';
import { FRAME, frameBody } from './frame.js';
import { u16At, u32At } from './integers.js';
import { copySlice, malformed, readI64, readU64, type Span, TableReader } from './table-reader.js';

/** The status of a whole batch. proto/command.fbs describes each value. */
export const BATCH_STATUS = {
  applied: 0,
  sessionUnknown: 1,
  sequenceGap: 2,
  resultsDiscarded: 3,
  wrongSecret: 4,
  wrongShard: 5,
  blocked: 6,
  idempotencyKeyReused: 7,
  idempotencyTableFull: 8,
} as const;

/** The status of one command in an applied batch. */
export const COMMAND_STATUS = {
  ok: 0,
  conditionFailed: 1,
  notANumber: 2,
  overLimit: 3,
  retryLater: 4,
  wrongType: 5,
} as const;

const RESULT_BYTES = 24;
/** V8 copies a slice up to this length. A longer one would keep its whole string alive. */
const COPIED_SLICE_MAX = 12;
const PRESENT = 1;
const IS_CONDITION = 2;
const VALUE_OMITTED = 4;
const TYPE_SHIFT = 3;

/**
 * A cursor over the results of a ResultBatch. Call `next()` before reading the fields of a result.
 *
 * The constructor validates the whole batch, so a malformed response is rejected before any of its results is used.
 */
export class ResultReader {
  readonly status: number;
  /** Command i of the batch has revision `firstRevision + i`. */
  readonly firstRevision: number;
  /** The number of commands in the batch, excluding sub-commands. */
  readonly count: number;
  /** The sequence number of the last batch that the client's session has applied. */
  readonly lastSequence: number;
  /**
   * False if the response has no per-command results. That is the case if `status` alone describes the outcome, or if
   * all commands are puts and deletes that did not request the previous value.
   */
  readonly hasResults: boolean;
  readonly #table: TableReader;
  readonly #results: Span;
  #nextIndex = 0;
  #resultOffset = 0;
  #dataOffset: number;
  /** The whole batch as a Latin-1 string, once `latin1Value` has needed it. */
  #text: string | undefined;

  /** @throws ERAFT_BAD_REQUEST */
  constructor(body: Uint8Array) {
    const table = new TableReader(body);
    this.#table = table;
    this.status = table.u8(0);
    this.firstRevision = table.u64(1);
    this.count = table.u32(2);
    this.lastSequence = table.u64(3);
    this.#results = table.vector(4, RESULT_BYTES);
    const data = table.vector(5, 1);
    this.#dataOffset = data.start;
    this.hasResults = this.#results.count > 0;
    if (this.status > BATCH_STATUS.idempotencyTableFull) throw malformed(`unknown batch status ${this.status}`);
    this.#validate(data.count);
  }

  /**
   * Returns the batch status without validating the results.
   *
   * @throws ERAFT_BAD_REQUEST
   */
  static statusOf(body: Uint8Array): number {
    return new TableReader(body).u8(0);
  }

  /** Checks that the counts, flags and lengths are consistent. */
  #validate(dataBytes: number): void {
    const body = this.#table.bytes;
    let pendingConditions = 0; // the number of failed-condition results that must still follow a failed transaction
    let commands = 0;
    let bytes = 0;
    for (let i = 0; i < this.#results.count; i++) {
      const offset = this.#results.start + i * RESULT_BYTES;
      const flags = body[offset + 1] ?? 0;
      const valueBytes = u32At(body, offset + 4);
      if ((body[offset] ?? 0) > COMMAND_STATUS.wrongType) throw malformed('unknown command status');
      if ((flags & PRESENT) === 0 && valueBytes !== 0) throw malformed('an absent entry has a value');
      if ((flags & IS_CONDITION) !== 0) {
        if (pendingConditions-- === 0) throw malformed('a failed condition does not follow a transaction result');
      } else {
        if (pendingConditions !== 0) throw malformed('a transaction result lacks some of its failed conditions');
        if ((body[offset] ?? 0) === COMMAND_STATUS.conditionFailed) pendingConditions = u16At(body, offset + 2);
        commands++;
      }
      if ((flags & VALUE_OMITTED) === 0) bytes += valueBytes;
      // These reads throw if the revision or the numeric result is not a safe integer.
      readU64(body, offset + 8);
      readI64(body, offset + 16);
    }
    if (pendingConditions !== 0) throw malformed('a transaction result lacks some of its failed conditions');
    if (this.hasResults && commands !== this.count)
      throw malformed('the number of results does not match the command count');
    if (bytes !== dataBytes) throw malformed('the value lengths do not match the data length');
  }

  /** Advances to the next result. Returns false if there is none. */
  next(): boolean {
    if (this.#nextIndex === this.#results.count) return false;
    if (this.#nextIndex > 0 && !this.isValueOmitted) this.#dataOffset += this.valueBytes;
    this.#resultOffset = this.#results.start + this.#nextIndex * RESULT_BYTES;
    this.#nextIndex++;
    return true;
  }

  get commandStatus(): number {
    return this.#table.bytes[this.#resultOffset] ?? 0;
  }

  /** True if the result includes an entry: the value and revision of a key that exists. */
  get present(): boolean {
    return ((this.#table.bytes[this.#resultOffset + 1] ?? 0) & PRESENT) !== 0;
  }

  /** True if the entry's value was omitted because the response would have been too large. */
  get isValueOmitted(): boolean {
    return ((this.#table.bytes[this.#resultOffset + 1] ?? 0) & VALUE_OMITTED) !== 0;
  }

  get collection(): CollectionType | undefined {
    return collectionTypeOf((this.#table.bytes[this.#resultOffset + 1] ?? 0) >>> TYPE_SHIFT);
  }

  /** The length of the entry's value. */
  get valueBytes(): number {
    return u32At(this.#table.bytes, this.#resultOffset + 4);
  }

  /**
   * For a failed transaction, the number of failed conditions that follow. A failed condition reuses this field for its
   * index in the transaction.
   */
  get conditionCount(): number {
    return u16At(this.#table.bytes, this.#resultOffset + 2);
  }

  /** The revision of the entry. */
  get revision(): number {
    return readU64(this.#table.bytes, this.#resultOffset + 8);
  }

  /** The numeric result, whose meaning depends on the command (see CommandResult in proto/command.fbs). */
  get number(): number {
    return readI64(this.#table.bytes, this.#resultOffset + 16);
  }

  /** For a successful transaction, the result of the `index`th of the operations that asked for one. */
  operationResult(index: number): number | undefined {
    if (this.isValueOmitted || 8 * (index + 1) > this.valueBytes) return undefined;
    return readI64(this.#table.bytes, this.#dataOffset + 8 * index);
  }

  /** Like `copyValue`, as a string with one character per byte. */
  latin1Value(): string {
    const { bytes } = this.#table;
    const end = this.#dataOffset + (this.isValueOmitted ? 0 : this.valueBytes);
    if (this.valueBytes > COPIED_SLICE_MAX || bytes.length > 64 * this.count)
      return toLatin1(bytes.subarray(this.#dataOffset, end));
    // For many tiny values, one conversion of the batch is much cheaper than one for each.
    this.#text ??= toLatin1(bytes);
    return this.#text.slice(this.#dataOffset, end);
  }

  /** Returns a copy of the entry's value, which is empty if the value was omitted. */
  copyValue(): OwnedBytes {
    return copySlice(this.#table.bytes, this.#dataOffset, this.isValueOmitted ? 0 : this.valueBytes);
  }
}

/** Returns the `BATCH_STATUS` of a write response, or undefined for any other frame. */
export function batchStatusOf(frame: Uint8Array): number | undefined {
  return frame[0] === FRAME.writeReply ? ResultReader.statusOf(frameBody(frame)) : undefined;
}
