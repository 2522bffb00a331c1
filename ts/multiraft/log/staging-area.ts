import { NO_BYTES } from '../../base/bytes.js';
import type { LogEntry, ReplicaId } from '../../raft/messages.js';
import type { Slab } from './staging.js';

/** The location of one entry's record, and the header fields that the Raft core does not track. */
export interface StagedRecord {
  readonly entry: LogEntry;
  readonly slab: Slab;
  readonly start: number;
  readonly end: number;
  /** The type of the entry, such as a no-op or a configuration. One of `RECORD_KINDS`. */
  readonly kind: number;
  readonly time: number;
  /**
   * One more than the revision of the record's last command. The commands of later records have at least this revision.
   */
  readonly nextRevision: number;
  /** The replica that sent the record, or zero if it was created here. */
  readonly from: ReplicaId;
  /** Another record of this turn with the same index. Set by `StagingArea`. */
  nextAtSameIndex?: StagedRecord | undefined;
}

/**
 * The records received or created in this turn, by index and term. The entries that the Raft core outputs for the WAL
 * carry no bytes, so their records are looked up here.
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

  find(entry: LogEntry): StagedRecord | undefined {
    let staged = this.#byIndex.get(entry.index);
    while (staged !== undefined && staged.entry.term !== entry.term) staged = staged.nextAtSameIndex;
    return staged;
  }

  clear(): void {
    // Use a new map, because V8 keeps the cleared entries of a long-lived `Map` alive (see ts/base/number-map.ts).
    if (this.#byIndex.size > 0) this.#byIndex = new Map();
  }
}

/** Returns the records as one contiguous range. Copies them only if they are not already adjacent in one slab. */
export function contiguous(records: readonly StagedRecord[]): Uint8Array {
  const first = records[0];
  if (first === undefined) return NO_BYTES;
  let end = first.start;
  for (const { slab, start, end: recordEnd } of records) {
    if (slab !== first.slab || start !== end) return concatenate(records);
    end = recordEnd;
  }
  return first.slab.bytes.subarray(first.start, end);
}

function concatenate(records: readonly StagedRecord[]): Uint8Array {
  const parts = records.map((record) => record.slab.bytes.subarray(record.start, record.end));
  return Buffer.concat(parts);
}
