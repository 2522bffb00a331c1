// Synchronous reads of the entries of one or more keys, for the node's own thread and for others (ts/threads).
//
// Log time is defined in docs/reference/glossary.md, and absence tokens in ts/proto/read-batch.ts.
//
// SAFETY: a linearizable read from memory sees all of its keys at one point in time.
// Claim:   at one instant during the call, the entries were the latest committed ones. Otherwise the call misses.
// Why:     a shard's keys are read from one RocksDB snapshot. The storage engine refuses it unless it has every
//          committed write of those keys (`Freshness`), and also if one of them has moved, may have expired, or is
//          locked by a transaction that may have committed elsewhere. Several shards are read with a double collect,
//          as in ts/client/reads/cross-shard-reads.ts: all but the last are read again afterwards. A key with the same
//          version in both reads was not written and did not expire between them, so all entries were current when
//          the last shard was read.
// Tested:  test/unit/scenarios/cached-entries.test.ts, and the simulator's history checker.
import { type Bytes, copyBytes, NO_BYTES, type OwnedBytes } from '../../base/bytes.js';
import { DEBUG_ASSERTIONS, invariant } from '../../base/invariant.js';
import { KiB, LIMITS } from '../../base/limits.js';
import type { CollectionType } from '../../proto/collection-type.js';
import type { EntryReader } from '../../proto/entry-reader.js';
import { FRAME_HEADER_BYTES } from '../../proto/frame.js';
import { putU32, u32At } from '../../proto/integers.js';
import { CONSISTENCY, decodeReadResult, READ_FLAG, ReadKeyBuffer } from '../../proto/read-batch.js';
import { remainingTtlMs } from '../../proto/response-log-time.js';
import { BATCH_HEADER_BYTES, type KvStateMachine, type Output } from '../../storage/index.js';
import { paddedReadBytes } from './plain-reads.js';
import { type Freshness, ValueLookup, type ValueSource } from './value-lookup.js';

/** A call misses if it exceeds one of these limits, which bound the time for which it blocks its thread. */
const KEYS_MAX = 1_024;
const BATCH_BYTES_MAX = 64 * KiB;
const RESULT_BYTES_MAX = LIMITS.valueBytesMax + 64 * KiB;

export interface CachedEntry {
  readonly value: OwnedBytes;
  readonly revision: number;
  readonly ttlMs: number | undefined;
  readonly collection: CollectionType | undefined;
}

/** One element for each key, undefined if the key does not exist. Null is a miss, which requires an ordinary read. */
export type CachedEntries = (CachedEntry | undefined)[] | null;

/** What the calling thread knows of the node's shards. A method returns undefined to make the read miss. */
export interface LocalShardView {
  /** May be outdated, because the storage engine refuses a key that has moved. */
  groupOf(key: Bytes): number | undefined;
  freshness(group: number, isLinearizable: boolean): Freshness | undefined;
  /** The log time from which remaining TTLs are computed. */
  logTime(group: number): number | undefined;
  countRead(keyCount: number, leasedKeyCount: number): void;
}

/** The keys of one call that are in one shard. */
interface ShardRead {
  readonly group: number;
  readonly freshness: Freshness;
  readonly keys: readonly Bytes[];
  /** The position of each key in the call. Absent if the shard has all keys. */
  readonly positions?: readonly number[];
}

type EntrySource = ValueSource & Pick<KvStateMachine, 'readDirect' | 'readAcknowledged'>;

export class EntryLookup {
  readonly values: ValueLookup;
  readonly #stateMachine: EntrySource;
  readonly #shards: LocalShardView;
  readonly #keys = new ReadKeyBuffer();
  #input: Buffer | undefined;
  /** Views of the start of `#input`, by padded length in units of 8 bytes. They are reused to avoid allocation. */
  readonly #inputViews: Uint8Array[] = [];
  #output = new Uint8Array(4 * KiB);
  #resultBytesLeft = 0;

  constructor(stateMachine: EntrySource, shards: LocalShardView) {
    this.#stateMachine = stateMachine;
    this.#shards = shards;
    this.values = new ValueLookup(stateMachine);
  }

  /** Reads at least one key. Misses instead of throwing, so that the ordinary read reports any error. */
  read(keys: readonly Bytes[], isLinearizable: boolean, omitsValues: boolean): CachedEntries {
    if (keys.length > KEYS_MAX) return null;
    this.#resultBytesLeft = RESULT_BYTES_MAX;
    try {
      const one = keys.length === 1 && !omitsValues ? this.#readOne(keys[0] as Bytes, isLinearizable) : null;
      if (one !== null) return one;
      const reads = this.#divideByShard(keys, isLinearizable);
      if (reads === undefined) return null;
      const entries = new Array<CachedEntry | undefined>(keys.length);
      if (!this.#collect(reads, omitsValues ? READ_FLAG.noValues : 0, entries)) return null;
      let leasedKeyCount = 0;
      for (const read of reads) if (read.freshness.kind === 'leased') leasedKeyCount += read.keys.length;
      this.#shards.countRead(keys.length, leasedKeyCount);
      return entries;
    } catch {
      return null;
    }
  }

  /** Reads a single key without a RocksDB snapshot, which halves the cost. Misses if the key is a collection. */
  #readOne(key: Bytes, isLinearizable: boolean): CachedEntries {
    const group = this.#shards.groupOf(key);
    const freshness = group === undefined ? undefined : this.#shards.freshness(group, isLinearizable);
    if (group === undefined || freshness === undefined) return null;
    const value = this.values.read(group, key, freshness);
    const entry = value && this.#entryOf(group, value, this.values.revision, this.values.expiresAt, undefined);
    if (entry === null) return null;
    // The storage engine counts the single keys that are read under a lease.
    this.#shards.countRead(/* keyCount */ 1, /* leasedKeyCount */ 0);
    return [entry];
  }

  #divideByShard(keys: readonly Bytes[], isLinearizable: boolean): ShardRead[] | undefined {
    const groups = keys.map((key) => this.#shards.groupOf(key));
    const [first] = groups;
    if (first !== undefined && groups.every((group) => group === first)) {
      const freshness = this.#shards.freshness(first, isLinearizable);
      return freshness && [{ group: first, freshness, keys }];
    }
    const reads = new Map<number, ShardRead & { keys: Bytes[]; positions: number[] }>();
    for (const [position, group] of groups.entries()) {
      if (group === undefined) return undefined;
      let read = reads.get(group);
      if (read === undefined) {
        // The stale states of several shards need not belong to one point in time.
        const freshness = this.#shards.freshness(group, /* isLinearizable */ true);
        if (freshness === undefined) return undefined;
        read = { group, freshness, keys: [], positions: [] };
        reads.set(group, read);
      }
      read.keys.push(keys[position] as Bytes);
      read.positions.push(position);
    }
    return [...reads.values()];
  }

  /** Fills `entries`. Returns false after a miss. */
  #collect(reads: readonly ShardRead[], flags: number, entries: (CachedEntry | undefined)[]): boolean {
    const last = reads.length - 1;
    if (DEBUG_ASSERTIONS)
      invariant(
        last === 0 || reads.every(({ freshness }) => freshness.kind !== 'stale'),
        'a double collect reads every shard linearizably',
      );
    const versions: (number | undefined)[] = [];
    for (let shard = 0; shard <= last; shard++) {
      const read = reads[shard] as ShardRead;
      const result = this.#readShard(read, shard < last ? flags | READ_FLAG.absenceTokens : flags);
      if (result === undefined) return false;
      for (let i = 0; result.next(); i++) {
        const entry = result.present
          ? this.#entryOf(read.group, result.copyValue(), result.revision, result.expiresAt, result.collection)
          : undefined;
        if (entry === null) return false;
        entries[read.positions?.[i] ?? i] = entry;
        if (shard < last) versions.push(versionOf(result));
      }
    }
    return last === 0 || this.#hasSameVersions(reads.slice(0, last), versions);
  }

  #hasSameVersions(reads: readonly ShardRead[], versions: readonly (number | undefined)[]): boolean {
    let next = 0;
    for (const read of reads) {
      const result = this.#readShard(read, READ_FLAG.absenceTokens | READ_FLAG.noValues);
      if (result === undefined) return false;
      while (result.next()) {
        const version = versions[next++];
        if (version === undefined || version !== versionOf(result)) return false;
      }
    }
    return true;
  }

  /** Returns null if the entry has a TTL, and the calling thread does not know the log time. */
  #entryOf(
    group: number,
    value: OwnedBytes,
    revision: number,
    expiresAt: number | undefined,
    collection: CollectionType | undefined,
  ): CachedEntry | null {
    let ttlMs: number | undefined;
    if (expiresAt !== undefined) {
      const logTime = this.#shards.logTime(group);
      if (logTime === undefined) return null;
      ttlMs = remainingTtlMs(expiresAt, Math.ceil(logTime));
    }
    return { value, revision, ttlMs, collection };
  }

  /** The result is valid until the next call. */
  #readShard(read: ShardRead, flags: number): EntryReader | undefined {
    const batch = this.#encode(read.keys, flags);
    if (batch === undefined) return undefined;
    let bytes = this.#readIntoOutput(read, batch);
    if (bytes === 0 && read.freshness.kind === 'soleVoter' && this.#applyAcknowledgedWrites(read))
      bytes = this.#readIntoOutput(read, batch);
    this.#resultBytesLeft -= bytes;
    if (bytes === 0 || this.#resultBytesLeft < 0) return undefined;
    return decodeReadResult(this.#output, BATCH_HEADER_BYTES).entries;
  }

  /**
   * A small write is acknowledged before it is in RocksDB. `getCached` of any key first writes the group's batch there,
   * and `readDirect` does not.
   */
  #applyAcknowledgedWrites({ group, keys }: ShardRead): boolean {
    return this.#stateMachine.getCached(group, copyBytes(keys[0] as Bytes), NO_BYTES).kind !== 'miss';
  }

  /** Returns the size of the ReadResult, or zero for a miss. */
  #readIntoOutput(read: ShardRead, batch: Uint8Array): number {
    const output = this.#readDirect(read, batch);
    if (output.kind === 'written') return output.bytes === 0 ? 0 : u32At(this.#output, 0);
    if (output.bytesNeeded > RESULT_BYTES_MAX) return 0;
    this.#output = new Uint8Array(Math.min(2 * output.bytesNeeded, RESULT_BYTES_MAX));
    return this.#readIntoOutput(read, batch);
  }

  #readDirect({ group, freshness }: ShardRead, batch: Uint8Array): Output {
    const stateMachine = this.#stateMachine;
    switch (freshness.kind) {
      case 'leased':
        return stateMachine.readDirect(group, batch, this.#output);
      case 'soleVoter':
        // The executed index would not do: it advances only after a write's result can be sent.
        return stateMachine.readDirect(group, batch, this.#output, freshness.commitIndex, freshness.dueCutoff);
      case 'stale':
        return stateMachine.readAcknowledged(group, batch, this.#output);
    }
  }

  /** The batch is marked as linearizable even for a stale read, so that every lock on one of its keys refuses it. */
  #encode(keys: readonly Bytes[], flags: number): Uint8Array | undefined {
    const buffer = this.#keys;
    buffer.clear();
    for (const key of keys) {
      if (key.length > LIMITS.keyBytesMax || buffer.add(key) > LIMITS.keyBytesMax) return undefined;
      if (buffer.frameBytes > BATCH_BYTES_MAX) return undefined;
    }
    const bytes = buffer.frameBytes - FRAME_HEADER_BYTES;
    this.#input ??= Buffer.alloc(paddedReadBytes(BATCH_BYTES_MAX));
    putU32(this.#input, 0, bytes);
    buffer.encodeBody(this.#input, BATCH_HEADER_BYTES, CONSISTENCY.linearizable, flags, /* minRevision */ 0);
    const length = paddedReadBytes(bytes);
    this.#inputViews[length / 8] ??= this.#input.subarray(0, length);
    return this.#inputViews[length / 8];
  }
}

/** A key's revision, or its negated absence token. Undefined if it is locked, or is absent and has no token. */
function versionOf(entry: EntryReader): number | undefined {
  if (entry.present) return entry.revision;
  return entry.absenceToken && -entry.absenceToken;
}
