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
const SPARE_BYTES_MAX = 16 * 1024 * 1024;

/** Buffers for slabs. A slab returns its buffer when it is cleared, so a quiescent replica holds none. */
export class Buffers {
  readonly #spare: Uint8Array[] = [];
  #spareBytes = 0;

  take(bytes: number): Uint8Array {
    const spare = this.#spare.pop();
    this.#spareBytes -= spare?.length ?? 0;
    return spare !== undefined && spare.length >= bytes ? spare : new Uint8Array(Math.max(bytes, BUFFER_BYTES));
  }

  giveBack(buffer: Uint8Array): void {
    if (this.#spareBytes + buffer.length > SPARE_BYTES_MAX) return;
    this.#spareBytes += buffer.length;
    this.#spare.push(buffer);
  }
}

/** An append-only buffer for the bytes of one turn. Offsets stay valid when it grows. */
export class Slab {
  bytes: Uint8Array = NO_BYTES;
  fill = 0;
  readonly #buffers: Buffers;

  constructor(buffers: Buffers) {
    this.#buffers = buffers;
  }

  /** Reserves `count` bytes at the end and returns their offset. The bytes are not zeroed. */
  take(count: number): number {
    const at = this.fill;
    this.fill += count;
    if (this.fill > this.bytes.length) {
      const bigger = this.#buffers.take(Math.max(2 * this.bytes.length, this.fill));
      bigger.set(this.bytes.subarray(0, at));
      this.bytes = bigger;
    }
    return at;
  }

  clear(): void {
    this.fill = 0;
    if (this.bytes === NO_BYTES) return;
    this.#buffers.giveBack(this.bytes);
    this.bytes = NO_BYTES;
  }
}

/** The location of one entry's record, and the header fields that the Raft core does not track. */
export interface Staged {
  readonly entry: Entry;
  readonly slab: Slab;
  readonly start: number;
  readonly end: number;
  readonly kind: number;
  readonly time: number;
  /** The lowest `firstRevision` that the following record may have. */
  readonly nextRevision: number;
  /** The replica that sent the record, or zero if it was created here. */
  readonly from: ReplicaId;
  /** Another record of this turn with the same index. Set by `StagingArea`. */
  other?: Staged | undefined;
}

/**
 * The records received or created in this turn, by index and term. The entries of a `Ready` carry no bytes, so their
 * records are looked up here.
 *
 * Two records with the same index and term have the same bytes (the Log Matching property), so either may be returned.
 * Records that the Raft core rejected are never looked up, and are dropped at the end of the turn.
 */
export class Stage {
  #byIndex = new Map<number, Staged>();

  add(staged: Staged): void {
    const { index } = staged.entry;
    staged.other = this.#byIndex.get(index);
    this.#byIndex.set(index, staged);
  }

  find(entry: Entry): Staged | undefined {
    let staged = this.#byIndex.get(entry.index);
    while (staged !== undefined && staged.entry.term !== entry.term) staged = staged.other;
    return staged;
  }

  clear(): void {
    // Replace the map: a long-lived `Map` keeps cleared entries alive (see ts/base/number-map.ts).
    if (this.#byIndex.size > 0) this.#byIndex = new Map();
  }
}

/** The bytes `[start, end)` of a buffer. */
export interface Run {
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly end: number;
}

/** Returns the records as one contiguous range. Copies them only if they are not already adjacent in one slab. */
export function contiguous(records: readonly Staged[]): Run {
  const first = records[0];
  if (first === undefined) return { bytes: NO_BYTES, start: 0, end: 0 };
  let end = first.start;
  for (const { slab, start, end: next } of records) {
    if (slab !== first.slab || start !== end) return gathered(records);
    end = next;
  }
  return { bytes: first.slab.bytes, start: first.start, end };
}

function gathered(records: readonly Staged[]): Run {
  const parts = records.map((r) => r.slab.bytes.subarray(r.start, r.end));
  const bytes = Buffer.concat(parts);
  return { bytes, start: 0, end: bytes.length };
}
