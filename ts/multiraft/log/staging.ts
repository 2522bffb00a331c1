// Buffers for records, the encoded form of log entries. The Raft core handles only indexes, terms and sizes, so the
// bytes are kept here until they are submitted to the WAL, normally in the same turn (iteration of the event loop).
import type { Entry, ReplicaId } from '../../raft/messages.js';
import { RECORD_HEADER_BYTES } from '../../storage/index.js';

const RECORD_ALIGN = 8;

/** Returns the total size of a record with `payloadBytes` of payload, including header and padding. */
export function recordBytes(payloadBytes: number): number {
  return RECORD_HEADER_BYTES + Math.ceil(payloadBytes / RECORD_ALIGN) * RECORD_ALIGN;
}

const NO_BYTES = new Uint8Array(0);
const BUFFER_BYTES = 16 * 1024;
/** The maximum total size of the buffers that the pool keeps for reuse. */
const POOL_BYTES_MAX = 16 * 1024 * 1024;

/** Reusable buffers for `Slab` (below). A slab returns its buffer when it is cleared, so an idle replica holds none. */
export class BufferPool {
  readonly #free: Uint8Array[] = [];
  #freeBytes = 0;

  /** Returns a buffer of at least `bytes`. A pooled buffer that is too small is left to the garbage collector. */
  acquire(bytes: number): Uint8Array {
    const pooled = this.#free.pop();
    this.#freeBytes -= pooled?.length ?? 0;
    return pooled !== undefined && pooled.length >= bytes ? pooled : new Uint8Array(Math.max(bytes, BUFFER_BYTES));
  }

  release(buffer: Uint8Array): void {
    if (this.#freeBytes + buffer.length > POOL_BYTES_MAX) return;
    this.#freeBytes += buffer.length;
    this.#free.push(buffer);
  }
}

/** An append-only buffer for the records of one turn. Offsets stay valid when it grows. */
export class Slab {
  bytes: Uint8Array = NO_BYTES;
  used = 0;
  readonly #pool: BufferPool;

  constructor(pool: BufferPool) {
    this.#pool = pool;
  }

  /** Reserves `count` bytes at the end and returns their offset. The bytes are not zeroed. */
  allocate(count: number): number {
    const offset = this.used;
    const end = offset + count;
    if (end > this.bytes.length) {
      const bigger = this.#pool.acquire(Math.max(2 * this.bytes.length, end));
      bigger.set(this.bytes.subarray(0, offset));
      this.bytes = bigger;
    }
    this.used = end; // set last, because `acquire` can run out of memory
    return offset;
  }

  clear(): void {
    this.used = 0;
    if (this.bytes === NO_BYTES) return;
    this.#pool.release(this.bytes);
    this.bytes = NO_BYTES;
  }
}

/** The location of one entry's record, and the header fields that the Raft core does not track. */
export interface StagedRecord {
  readonly entry: Entry;
  readonly slab: Slab;
  readonly start: number;
  readonly end: number;
  /** The type of the entry, such as a no-op or a configuration. One of `RECORD_KINDS`. */
  readonly kind: number;
  /** The log time: a clock that the leader stores in each record, in milliseconds. */
  readonly time: number;
  /**
   * One more than the revision (sequence number) of the record's last command. The commands of later records have at
   * least this revision.
   */
  readonly nextRevision: number;
  /** The replica that sent the record, or zero if it was created here. */
  readonly from: ReplicaId;
  /** Another record of this turn with the same index. Set by `StagingArea`. */
  nextAtSameIndex?: StagedRecord | undefined;
}

/**
 * The records received or created in this turn, by index and term. The entries that the Raft core outputs for the WAL
 * (in a `Ready`, as in etcd) carry no bytes, so their records are looked up here.
 *
 * Two records with the same index and term have the same bytes (the Log Matching property), so either may be returned.
 * Records that the Raft core rejected are never looked up, and are dropped at the end of the turn.
 */
export class StagingArea {
  #byIndex = new Map<number, StagedRecord>();

  add(staged: StagedRecord): void {
    const { index } = staged.entry;
    staged.nextAtSameIndex = this.#byIndex.get(index);
    this.#byIndex.set(index, staged);
  }

  find(entry: Entry): StagedRecord | undefined {
    let staged = this.#byIndex.get(entry.index);
    while (staged !== undefined && staged.entry.term !== entry.term) staged = staged.nextAtSameIndex;
    return staged;
  }

  clear(): void {
    // Use a new map, because V8 keeps the cleared entries of a long-lived `Map` alive (see ts/base/number-map.ts).
    if (this.#byIndex.size > 0) this.#byIndex = new Map();
  }
}

/** The bytes `[start, end)` of a buffer. */
export interface ByteRange {
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly end: number;
}

/** Returns the records as one contiguous range. Copies them only if they are not already adjacent in one slab. */
export function contiguous(records: readonly StagedRecord[]): ByteRange {
  const first = records[0];
  if (first === undefined) return { bytes: NO_BYTES, start: 0, end: 0 };
  let end = first.start;
  for (const { slab, start, end: recordEnd } of records) {
    if (slab !== first.slab || start !== end) return concatenate(records);
    end = recordEnd;
  }
  return { bytes: first.slab.bytes, start: first.start, end };
}

function concatenate(records: readonly StagedRecord[]): ByteRange {
  const parts = records.map((record) => record.slab.bytes.subarray(record.start, record.end));
  const bytes = Buffer.concat(parts);
  return { bytes, start: 0, end: bytes.length };
}
