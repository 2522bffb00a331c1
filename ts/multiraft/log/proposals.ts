import { LIMITS } from '../../base/limits.js';
import { putU32, u32At } from '../../proto/integers.js';
import { RECORD_HEADER_BYTES } from '../../storage/index.js';
import { type BufferPool, recordBytes, Slab } from './staging.js';

const BATCH_PREFIX_BYTES = 8; // u32 length, u32 zero

/**
 * A record (an encoded log entry) under construction, at `[start, end)` of the growable buffer `slab`. It has space for
 * the header, followed by batches. A batch is the commands of one client request.
 */
export interface PendingRecord {
  readonly slab: Slab;
  readonly start: number;
  end: number;
  commandCount: number;
  batchCount: number;
}

/**
 * Packs the batches of all clients into as few records as `LIMITS.entryBytesMax` allows. Each batch is copied once,
 * into a buffer that leaves space for the record header, so the record is submitted to the WAL without another copy.
 *
 * A record's payload is a sequence of `u32 length | u32 zero | batch | zero padding to a multiple of 8 bytes`.
 */
export class Proposals {
  /** Holds the records that `internalRecord` returned in this turn (iteration of the event loop). */
  readonly #internalSlab: Slab;
  /** Holds the records that are being accumulated. */
  #activeSlab: Slab;
  #drainedSlab: Slab; // holds the records that `drain` returned in this turn
  #records: PendingRecord[] = [];

  constructor(bufferPool: BufferPool) {
    this.#internalSlab = new Slab(bufferPool);
    this.#activeSlab = new Slab(bufferPool);
    this.#drainedSlab = new Slab(bufferPool);
  }

  get isEmpty(): boolean {
    return this.#records.length === 0;
  }

  /** The size of the records accumulated so far. */
  get bytes(): number {
    return this.#activeSlab.used;
  }

  /** Adds the batch `bytes[start, end)`, which the caller must have validated. */
  add(bytes: Uint8Array, start: number, end: number, commandCount: number): void {
    const length = end - start;
    const paddedLength = BATCH_PREFIX_BYTES + Math.ceil(length / 8) * 8;
    let record = this.#records.at(-1);
    if (record === undefined || record.end - record.start + paddedLength > LIMITS.entryBytesMax) {
      const offset = this.#activeSlab.allocate(RECORD_HEADER_BYTES);
      record = {
        slab: this.#activeSlab,
        start: offset,
        end: offset + RECORD_HEADER_BYTES,
        commandCount: 0,
        batchCount: 0,
      };
      this.#records.push(record);
    }
    const offset = this.#activeSlab.allocate(paddedLength);
    const slabBytes = this.#activeSlab.bytes;
    putU32(slabBytes, offset, length);
    putU32(slabBytes, offset + 4, 0);
    slabBytes.set(bytes.subarray(start, end), offset + BATCH_PREFIX_BYTES);
    for (let i = offset + BATCH_PREFIX_BYTES + length; i < offset + paddedLength; i++) slabBytes[i] = 0;
    record.end = offset + paddedLength;
    record.commandCount += commandCount;
    record.batchCount++;
  }

  /**
   * Returns a record for an entry that holds no client batches: a no-op, a Raft configuration or a shard split. It is
   * not added to the accumulated records.
   */
  internalRecord(payload: Uint8Array): PendingRecord {
    const { length } = payload;
    const start = this.#internalSlab.allocate(recordBytes(length));
    this.#internalSlab.bytes.set(payload, start + RECORD_HEADER_BYTES);
    return {
      slab: this.#internalSlab,
      start,
      end: start + RECORD_HEADER_BYTES + length,
      commandCount: 0,
      batchCount: 0,
    };
  }

  /**
   * Removes and returns the accumulated records, in order. Throws if records were already drained since the last
   * `clear`, which runs at the end of each event-loop turn.
   */
  drain(): PendingRecord[] {
    const records = this.#records;
    if (records.length === 0) return records;
    if (this.#drainedSlab.used > 0) throw new Error('proposals were already drained in this turn');
    [this.#activeSlab, this.#drainedSlab] = [this.#drainedSlab, this.#activeSlab];
    this.#records = [];
    return records;
  }

  /** Discards the accumulated records, and returns the number of batches in them. */
  abandon(): number {
    return this.#records.splice(0).reduce((count, record) => count + record.batchCount, 0);
  }

  /** Releases the buffers of the records that `drain` and `internalRecord` have returned. */
  clear(): void {
    this.#drainedSlab.clear();
    this.#internalSlab.clear();
  }
}

/** Returns the batches of a whole record that `Proposals` has packed, without copying them. */
export function batchesOfRecord(record: Uint8Array): Uint8Array[] {
  const batches: Uint8Array[] = [];
  for (let offset = RECORD_HEADER_BYTES; offset < record.length; ) {
    const start = offset + BATCH_PREFIX_BYTES;
    const length = u32At(record, offset);
    batches.push(record.subarray(start, start + length));
    offset = start + Math.ceil(length / 8) * 8;
  }
  return batches;
}
