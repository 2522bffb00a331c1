// The keys of a benchmark, and the record that identifies them as its own.
//
// SAFETY: a benchmark overwrites and deletes only its own keys.
// Claim:   a key that existed before the first run, or that a run could not have generated, is never changed.
// Why:     the record is written only after all its prefixes were found empty. It is written before the first key and
//          deleted after the last, so it also describes the keys of a killed run. The cleanup deletes single keys that
//          consist of a recorded prefix and a number of the recorded length, and never a range.
//          A run whose record was replaced or deleted while it had lost the lock is *displaced*. It deletes nothing,
//          and describes its keys in a separate record, for a later holder of the lock.
// Assumes: no other client creates such keys while a record exists or a run is alive. Requests are not fenced, so a
//          paused run still sends some after it resumes, until it has read the record.
// Tested:  test/nightly/cli/bench-safety.test.ts
import { randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { fromLatin1, keyText } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { formatKey } from '../../base/format-key.js';
import { contains } from '../../base/key-range.js';
import { unlessAborted } from '../../client/abort.js';
import type { ShardInfo } from '../../client/admin/placement.js';
import type { Client } from '../../client/client.js';
import type { Lock } from '../../client/key-value.js';
import { UsageError } from '../exit.js';
import { keyAt } from './keys.js';
import { type BenchPlan, isYcsb } from './plan.js';

const FORMAT = 'eraft bench 1';
const LOCK_TTL_MS = 5_000;
/** Long enough for the lock of a killed run to expire. */
const LOCK_WAIT_MS = LOCK_TTL_MS + 1_500;
const RELEASE_WAIT_MS = 1_000;
const REACQUIRE_WAIT_MS = 1_000;
const REACQUIRE_DELAY_MS = 100;
const OTHER_PREFIX_ADVICE = 'choose an unused prefix with --prefix';

const layoutOf = ({ workload, keys, keyBytes, valueBytes, compressibility, spread }: BenchPlan) => ({
  keys,
  keyBytes,
  valueBytes,
  compressibility,
  spread,
  ycsb: isYcsb(workload),
});

interface DatasetRecord {
  readonly format: typeof FORMAT;
  /** Identifies the run or cleanup that wrote the record last. */
  readonly owner?: string;
  readonly layout: ReturnType<typeof layoutOf>;
  /** Prefixes may be binary, so in this file they are strings with one character for each byte. */
  readonly prefixes: readonly string[];
  readonly isFilled: boolean;
  readonly isKept: boolean;
}

export const cleanupCommand = (prefix: string): string =>
  `eraft bench cleanup --prefix '${prefix.replaceAll("'", "'\\''")}'`;

/** Returns a prefix for each shard, such that all keys with that prefix are in the shard. Each ends with `prefix`. */
function prefixesInShards(prefix: string, shards: readonly ShardInfo[]): string[] {
  return shards.flatMap((shard) => {
    const range = { first: keyText(shard.start), end: keyText(shard.end ?? '') };
    // If the shard's end starts with a prefix, some keys with that prefix are in the next shard.
    const fits = (each: string) => contains(range, each) && !range.end.startsWith(each);
    // After the shard's first key, a lower separator fits into a narrower shard. A shard that fits none is left out.
    return [prefix, ...['', '!', '\0'].map((separator) => range.first + separator + prefix)].find(fits) ?? [];
  });
}

export class Dataset {
  /** The number of keys that `remove` has deleted. */
  deletedCount = 0;
  readonly #client: Client;
  readonly #prefix: string;
  readonly #released = new AbortController();
  readonly #displaced = new AbortController();
  readonly #id = randomUUID();
  /** The owners that the stored record can have unless another process changed it. `undefined` means no record. */
  #expectedOwners = new Set<string | undefined>();
  #lock: Promise<Lock>;
  #record: DatasetRecord | undefined;
  #displacedRecords: DatasetRecord[] = [];

  /** Starts to acquire the lock that keeps two runs from sharing a prefix. Call `open` next, and `release` last. */
  constructor(client: Client, prefix: string) {
    this.#client = client;
    this.#prefix = prefix;
    this.#lock = this.#acquire(LOCK_WAIT_MS);
  }

  /** Whether the cluster may contain keys of a benchmark under this prefix. */
  get exists(): boolean {
    return this.#record !== undefined || this.#displacedRecords.length > 0;
  }

  /** Aborts with ERAFT_LOCK_LOST if another process took the prefix. The run must then stop writing. */
  get displaced(): AbortSignal {
    return this.#displaced.signal;
  }

  get isFilled(): boolean {
    return this.#record?.isFilled === true;
  }

  get prefixes(): Uint8Array[] {
    return this.#record?.prefixes.map(fromLatin1) ?? [];
  }

  /** Waits for the lock, and reads the records of earlier runs. */
  async open(signal: AbortSignal): Promise<void> {
    await unlessAborted(this.#lock, signal).catch((error: unknown) => this.#explainLockError(error));
    this.#record = await this.#readRecord(signal);
    this.#expectedOwners.add(this.#record?.owner);
    const options = { prefix: this.#displacedKey(''), skipLocks: true, skipCollections: true, signal };
    for await (const { key, value } of this.#client.scan(options)) {
      const record = this.#parseRecord(value);
      if (record && keyText(key) === keyText(this.#displacedKey(record.owner))) this.#displacedRecords.push(record);
    }
  }

  /** Waits until a lost lock is held again. @throws ERAFT_LOCK_LOST if that takes too long, or the run is displaced. */
  async confirmLock(signal: AbortSignal): Promise<void> {
    await unlessAborted(unlessAborted(this.#lock, AbortSignal.timeout(LOCK_WAIT_MS)), signal).catch(() => {
      signal.throwIfAborted();
      this.displaced.throwIfAborted();
      throw new EraftError('ERAFT_LOCK_LOST', 'the cluster is unavailable, or another run has taken the prefix');
    });
  }

  /** Keeps the writes of a displaced run removable, without changing the record of the prefix's new owner. */
  async recordDisplacedKeys(): Promise<void> {
    if (this.#record?.owner !== this.#id) return;
    await this.#client.put(this.#displacedKey(this.#id), JSON.stringify(this.#record));
  }

  /**
   * Returns whether the existing keys must be removed before `claim`, because they do not fit the plan.
   *
   * @throws UsageError if the user asked to keep those keys.
   */
  isObsoleteFor(plan: BenchPlan): boolean {
    if (this.#record === undefined) return this.exists;
    if (isDeepStrictEqual(this.#record.layout, layoutOf(plan))) return false;
    if (!this.#record.isKept) return true;
    throw new UsageError(
      `an earlier run kept different data under ${JSON.stringify(this.#prefix)}`,
      `it has ${JSON.stringify(this.#record.layout)}, but this run needs ${JSON.stringify(layoutOf(plan))}`,
      `repeat its options, ${OTHER_PREFIX_ADVICE}, or delete it with ${cleanupCommand(this.#prefix)}`,
    );
  }

  /**
   * Writes the record that makes this run the owner of the keys.
   *
   * @throws UsageError if a prefix contains keys that no benchmark has written.
   */
  async claim(plan: BenchPlan, signal: AbortSignal): Promise<void> {
    if (this.#record !== undefined) return this.#save({ ...this.#record, isKept: plan.keep }, signal);
    const prefix = keyText(this.#prefix);
    const prefixes = plan.spread ? prefixesInShards(prefix, await this.#listShards(signal)) : [prefix];
    await Promise.all([...new Set([prefix, ...prefixes])].map((each) => this.#assertUnused(each, signal)));
    await this.#save({ format: FORMAT, layout: layoutOf(plan), prefixes, isFilled: false, isKept: plan.keep }, signal);
  }

  async markFilled(signal: AbortSignal): Promise<void> {
    if (this.#record !== undefined) await this.#save({ ...this.#record, isFilled: true }, signal);
  }

  /** Deletes the keys, and then the record. After a failure, a later call deletes the rest. */
  async remove(signal: AbortSignal): Promise<void> {
    const record = this.#record;
    if (record !== undefined) await this.#save({ ...record, isFilled: false, isKept: false }, signal);
    for (const each of this.#displacedRecords) await this.#deleteRecorded(this.#displacedKey(each.owner), each, signal);
    this.#displacedRecords = [];
    if (record !== undefined) await this.#deleteRecorded(this.#recordKey, record, signal);
    this.#record = undefined;
  }

  /** Never rejects. If the cluster does not respond, the lock expires. */
  async release(): Promise<void> {
    this.#released.abort();
    const released = this.#lock.then((lock) => lock.release());
    await unlessAborted(released, AbortSignal.timeout(RELEASE_WAIT_MS)).catch(() => undefined);
  }

  get #recordKey(): string {
    return `${this.#prefix}dataset`;
  }

  #displacedKey(owner = ''): string {
    return `${this.#recordKey}-${owner}`;
  }

  get #lockKey(): string {
    return `${this.#prefix}lock`;
  }

  /** An outage is a valid part of a load test, so a lock that is lost is acquired again. */
  async #acquire(timeoutMs: number): Promise<Lock> {
    const { signal } = this.#released;
    const value = `process ${process.pid} on ${hostname()}`;
    const lock = await this.#client.lock(this.#lockKey, { ttlMs: LOCK_TTL_MS, value, timeoutMs, signal });
    lock.lost.addEventListener('abort', () => {
      if (signal.aborted) return;
      this.#lock = this.#reacquire();
      this.#lock.catch(() => undefined); // `confirmLock` reports the failure.
    });
    return lock;
  }

  /**
   * Resolves once the lock is held again, and a later read has shown that the record is still this run's own. Another
   * run may hold the lock for long, so the record is also checked between the attempts.
   */
  async #reacquire(): Promise<Lock> {
    const signal = AbortSignal.any([this.#released.signal, this.displaced]);
    let lock: Lock | undefined;
    for (;;) {
      const isOwner = await this.#checkOwner(signal).catch(() => false);
      if (isOwner && lock !== undefined) return lock;
      if (signal.aborted) await lock?.release();
      await sleep(isOwner ? 0 : REACQUIRE_DELAY_MS, undefined, { signal });
      if (isOwner) lock = await this.#acquire(REACQUIRE_WAIT_MS).catch(() => undefined);
    }
  }

  /** Returns whether the record is still this run's own. Otherwise it aborts `displaced`, and records the keys. */
  async #checkOwner(signal: AbortSignal): Promise<boolean> {
    if (this.#expectedOwners.has((await this.#readRecord(signal))?.owner)) return true;
    const error = new EraftError('ERAFT_LOCK_LOST', {
      summary: `the run lost the prefix ${JSON.stringify(this.#prefix)}, so it stopped and left its keys`,
      reason: 'its lock expired during a pause or an outage, and another run or a cleanup changed its record',
      advice: `once no other run needs the data under this prefix, run ${cleanupCommand(this.#prefix)}`,
    });
    this.#displaced.abort(error);
    await this.recordDisplacedKeys(); // At once, because the run may be killed before it ends.
    return false;
  }

  async #readRecord(signal: AbortSignal): Promise<DatasetRecord | undefined> {
    const value = await this.#client.get(this.#recordKey, { signal });
    return value && this.#parseRecord(value);
  }

  async #explainLockError(error: unknown): Promise<never> {
    if (!EraftError.is(error)) throw error;
    if (error.code === 'ERAFT_FORBIDDEN') {
      const advice = 'choose a --prefix that you may read and write. eraft user whoami lists them';
      throw new EraftError(error.code, { summary: `you may not write under ${JSON.stringify(this.#prefix)}`, advice });
    }
    if (error.code !== 'ERAFT_LOCK_TAKEN') throw error;
    const holder = await this.#client.as('utf8', 'utf8').holder(this.#lockKey);
    throw new UsageError(
      `the prefix ${JSON.stringify(this.#prefix)} is in use`,
      `the key ${JSON.stringify(this.#lockKey)} is held by ${JSON.stringify(holder?.value ?? 'another client')}`,
      `wait until that run has ended, or ${OTHER_PREFIX_ADVICE}`,
    );
  }

  /** A user who may write the record must not be able to direct another user's cleanup at unrelated keys. */
  #parseRecord(value: Uint8Array): DatasetRecord | undefined {
    try {
      const record = JSON.parse(Buffer.from(value).toString()) as DatasetRecord;
      const isValid = record.format === FORMAT && record.prefixes.every((p) => p.endsWith(keyText(this.#prefix)));
      return isValid ? record : undefined;
    } catch {
      return undefined; // The key is another client's, so `claim` refuses the prefix.
    }
  }

  async #save(record: DatasetRecord, signal: AbortSignal): Promise<void> {
    await this.confirmLock(signal);
    this.#record = { ...record, owner: this.#id }; // A put that fails may still have been applied.
    this.#expectedOwners.add(this.#id);
    await this.#client.put(this.#recordKey, JSON.stringify(this.#record), { signal });
    this.#expectedOwners = new Set([this.#id]);
  }

  async #listShards(signal: AbortSignal): Promise<readonly ShardInfo[]> {
    try {
      return (await this.#client.cluster.shards({ signal })).shards;
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_FORBIDDEN') throw error;
      const advice = 'use a token with that right, or omit --spread and split the shards inside your prefix';
      throw new UsageError('--spread cannot list the shards', 'that needs the monitor right', advice);
    }
  }

  async #assertUnused(prefix: string, signal: AbortSignal): Promise<void> {
    // The scan reads two keys, because one of them may be this run's lock.
    for await (const { key } of this.#client.scan({ prefix: fromLatin1(prefix), keysOnly: true, limit: 2, signal })) {
      if (keyText(key) === keyText(this.#lockKey)) continue;
      throw new UsageError(
        `the prefix ${formatKey(fromLatin1(prefix))} contains keys that eraft bench did not write`,
        `the key ${formatKey(key)} exists, and no record of a benchmark includes it`,
        OTHER_PREFIX_ADVICE,
      );
    }
  }

  async #deleteRecorded(recordKey: string, record: DatasetRecord, signal: AbortSignal): Promise<void> {
    for (const prefix of record.prefixes) await this.#deleteKeys(prefix, record.layout, signal);
    await this.confirmLock(signal);
    if (recordKey === this.#recordKey) this.#expectedOwners.add(undefined);
    await this.#client.delete(recordKey, { signal });
  }

  async #deleteKeys(prefix: string, layout: DatasetRecord['layout'], signal: AbortSignal): Promise<void> {
    const { keys, keyBytes, ycsb } = layout;
    // The number in a YCSB key is a hash, so it can exceed the number of keys.
    const last = ycsb ? '9'.repeat(keyBytes) : keyAt(keys - 1, keyBytes);
    const range = { gte: fromLatin1(prefix + keyAt(0, keyBytes)), lte: fromLatin1(prefix + last) };
    const isPrefixOrDigit = (byte: number, i: number): boolean => i < prefix.length || (byte >= 0x30 && byte <= 0x39);
    const scan = this.#client.scan({ ...range, keysOnly: true, skipLocks: true, skipCollections: true, signal });
    for await (const page of scan.pages()) {
      await this.confirmLock(signal);
      const own = page.filter(({ key }) => key.length === prefix.length + keyBytes && key.every(isPrefixOrDigit));
      await unlessAborted(Promise.all(own.map(({ key }) => this.#client.delete(key))), signal);
      this.deletedCount += own.length;
    }
  }
}
