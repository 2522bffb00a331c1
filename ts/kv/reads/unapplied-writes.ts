import { toLatin1 } from '../../base/bytes.js';
import { contains, type KeyRange } from '../../base/key-range.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { KiB, MiB } from '../../base/limits.js';
import { batchesOfRecord } from '../../multiraft/log/proposals.js';
import { type DecodedCommand, decodeCommands, KIND_SPECS } from '../../proto/command-batch.js';
import { type LogStore, type Lookup, RECORD_INFO, RECORD_INFO_LENGTH, RECORD_KINDS } from '../../storage/index.js';

/** The most log bytes that one instance decodes. It bounds the work on the JavaScript thread. */
const LOG_BYTES_MAX = MiB;
/** The usual size of the buffer for one read of the log. */
const READ_BYTES = 32 * KiB;
/** The most deleted ranges with which a key is compared. */
const RANGES_MAX = 64;

/**
 * The keys and ranges that a leader's committed entries after `appliedIndex` may change, while its state machine is
 * busy with a large range deletion or waits for the disk. `ReadQueue` uses this to serve confirmed reads of other keys.
 * It decodes the log for that, because recording the keys when they are proposed would cost every write.
 *
 * A read lease also tracks unapplied writes (native/core/src/engine/leases.rs), but only while it is held, and by key
 * hash, so it counts a range deletion as a change of every key. Conversely, this class cannot serve a lease: it is
 * built on demand on the node's thread, and ignores uncommitted entries.
 */
export class UnappliedWrites {
  readonly appliedIndex: number;
  readonly #log: LogStore;
  readonly #groupId: number;
  readonly #keys = new KeyedMap<string, true>();
  readonly #ranges: KeyRange<string>[] = [];
  #lastIndex: number;
  #bytesLeft = LOG_BYTES_MAX;
  #areKeysKnown = true;

  constructor(log: LogStore, groupId: number, appliedIndex: number) {
    this.#log = log;
    this.#groupId = groupId;
    this.appliedIndex = appliedIndex;
    this.#lastIndex = appliedIndex;
  }

  /**
   * Adds the entries up to `commitIndex`. Returns false if any key may change: an entry does not name its keys (a
   * script, a split or a step of a cross-shard transaction, for example), is not in memory, or exceeds the limits.
   */
  extendTo(commitIndex: number): boolean {
    while (this.#areKeysKnown && this.#lastIndex < commitIndex) this.#areKeysKnown = this.#addRecords(commitIndex);
    return this.#areKeysKnown;
  }

  /** Returns whether an entry may change the key. Requires that `extendTo` has returned true. */
  mayChange(keyBytes: Uint8Array): boolean {
    const key = toLatin1(keyBytes);
    return this.#keys.has(key) || this.#ranges.some((range) => contains(range, key));
  }

  /**
   * Adds as many of the entries up to index `to` as one read of the log returns. Returns false if any key may change.
   */
  #addRecords(to: number): boolean {
    const records = this.#readRecords(to);
    if (records === undefined) return false;
    const headers = new Float64Array((to - this.#lastIndex) * RECORD_INFO_LENGTH);
    const count = this.#log.inspectRecords(records, 0, records.length, headers);
    for (let i = 0, start = 0; i < count; i++) {
      const header = headers.subarray(i * RECORD_INFO_LENGTH);
      const end = start + (header[RECORD_INFO.bytes] ?? 0);
      if (header[RECORD_INFO.kind] !== RECORD_KINDS.commands) return false;
      if (!batchesOfRecord(records.subarray(start, end)).every((batch) => this.#addBatch(batch))) return false;
      this.#lastIndex++;
      start = end;
    }
    return count > 0;
  }

  /** Returns undefined if the next record is not in memory, or would exceed `LOG_BYTES_MAX`. */
  #readRecords(to: number): Uint8Array | undefined {
    const readInto = (out: Uint8Array): Lookup =>
      this.#log.readTail(this.#groupId, this.#lastIndex + 1, to, LOG_BYTES_MAX, out, /* outStart */ 0);
    let buffer = Buffer.allocUnsafeSlow(READ_BYTES);
    let read = readInto(buffer);
    if (read.kind === 'tooSmall' && read.bytesNeeded <= this.#bytesLeft) {
      buffer = Buffer.allocUnsafeSlow(read.bytesNeeded);
      read = readInto(buffer);
    }
    if (read.kind !== 'written' || read.bytes > this.#bytesLeft) return undefined;
    this.#bytesLeft -= read.bytes;
    return buffer.subarray(0, read.bytes);
  }

  #addBatch(batch: Uint8Array): boolean {
    try {
      return decodeCommands(batch).every((command) => this.#add(command));
    } catch {
      return false; // The storage engine accepts some unusual encodings that `decodeCommands` rejects.
    }
  }

  /** Returns false if the keys of the command cannot be recorded. */
  #add({ kind, key, value }: DecodedCommand): boolean {
    const changes = KIND_SPECS[kind]?.changes;
    if (changes === 'range') {
      this.#ranges.push({ first: toLatin1(key), end: toLatin1(value) });
      return this.#ranges.length <= RANGES_MAX;
    }
    this.#keys.set(toLatin1(key), true);
    return changes === 'key';
  }
}
