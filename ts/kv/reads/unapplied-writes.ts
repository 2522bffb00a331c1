import { toLatin1 } from '../../base/bytes.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { batchesOfRecord } from '../../multiraft/log/proposals.js';
import { COMMAND, type DecodedCommand, decodeCommands } from '../../proto/command-batch.js';
import { type LogStore, RECORD_INFO, RECORD_INFO_LENGTH, RECORD_KINDS } from '../../storage/index.js';

/** The most log bytes that one instance decodes, which takes a few milliseconds. */
const LOG_BYTES_MAX = 1024 * 1024;
/** The most deleted ranges with which a key is compared. */
const RANGES_MAX = 64;

/** The commands and conditions that affect no key other than the one that they name, if any. */
const SINGLE_KEY_KINDS: ReadonlySet<number> = new Set([
  ...[COMMAND.put, COMMAND.append, COMMAND.delete, COMMAND.increment, COMMAND.touch],
  ...[COMMAND.transact, COMMAND.revisionIs, COMMAND.valueIs, COMMAND.exists, COMMAND.absent],
  ...[COMMAND.expire, COMMAND.register, COMMAND.retainChanges],
]);

/**
 * The keys that a group's committed log entries after `appliedIndex` may change. `ReadQueue` uses this to serve reads
 * of other keys while the state machine is busy with a large range deletion.
 */
export class UnappliedWrites {
  readonly appliedIndex: number;
  readonly #log: LogStore;
  readonly #groupId: number;
  readonly #keys = new KeyedMap<string, true>();
  /** An empty `end` means unbounded. Keys are Latin-1 strings, which sort like their bytes. */
  readonly #ranges: { readonly first: string; readonly end: string }[] = [];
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
    while (this.#areKeysKnown && this.#lastIndex < commitIndex) {
      const record = this.#readCommandRecord(++this.#lastIndex);
      this.#areKeysKnown = record !== undefined && batchesOfRecord(record).every((batch) => this.#addBatch(batch));
    }
    return this.#areKeysKnown;
  }

  /** Returns whether an entry may change the key. Requires that `extendTo` has returned true. */
  mayChange(keyBytes: Uint8Array): boolean {
    const key = toLatin1(keyBytes);
    return this.#keys.has(key) || this.#ranges.some(({ first, end }) => first <= key && (end === '' || key < end));
  }

  #readCommandRecord(index: number): Uint8Array | undefined {
    const readInto = (out: Uint8Array): number =>
      this.#log.readTail(this.#groupId, index, index, LOG_BYTES_MAX, out, /* outStart */ 0);
    // For a buffer that is too small, the log returns the negated size of the record.
    const bytes = -readInto(new Uint8Array(1));
    this.#bytesLeft -= bytes;
    if (bytes <= 0 || this.#bytesLeft < 0) return undefined;
    const record = new Uint8Array(bytes);
    const header = new Float64Array(RECORD_INFO_LENGTH);
    const isRead = readInto(record) === bytes && this.#log.inspectRecords(record, 0, bytes, header) === 1;
    return isRead && header[RECORD_INFO.kind] === RECORD_KINDS.commands ? record : undefined;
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
    if (kind === COMMAND.deleteRange) {
      this.#ranges.push({ first: toLatin1(key), end: toLatin1(value) });
      return this.#ranges.length <= RANGES_MAX;
    }
    this.#keys.set(toLatin1(key), true);
    return SINGLE_KEY_KINDS.has(kind);
  }
}
