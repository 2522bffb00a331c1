// The interface of a store, wherever it lives: `Store` (in this process) and `Client` (over the network) implement it.
import type { Bytes, OwnBytes } from '../base/bytes.js';
import type { ClusterStatus } from '../proto/status.js';

export type { Bytes } from '../base/bytes.js';
export type { ClusterStatus, PeerStatus, ReplicaRole, ReplicaStatus } from '../proto/status.js';

/**
 * How keys or values come out: as bytes, or as text (strictly UTF-8, else a TypeError).
 *
 * Bytes are plain Uint8Arrays that nobody writes to again. Those of up to 1 KiB that came together may lie in one ArrayBuffer,
 * of at most 4 KiB, which lives as long as one of them; longer ones have memory of their own. So look at `byteOffset` before
 * you touch `buffer`, and copy (`bytes.slice()`) before you transfer it.
 */
export type Encoding = { utf8: string; bytes: OwnBytes };
export type E = keyof Encoding;

export interface Entry<K, V> {
  readonly key: K;
  readonly value: V;
  /** Of the command that wrote this value last. Rises with every write to the key; says nothing about keys of other shards. */
  readonly revision: number;
}

export interface CallOptions {
  /** Gives the call up: it rejects with an EraftError named AbortError, `outcome` says what became of a write. */
  signal?: AbortSignal | undefined;
  /** 1 to 2^31 - 1, counted from this call. Default 5,000. */
  timeoutMs?: number | undefined;
}

export interface ReadOptions extends CallOptions {
  /** `linearizable` (default): sees every write that was answered before the call. `stale`: from any replica, at once. */
  consistency?: 'linearizable' | 'stale';
  /** The answer is at least as new as this revision. It means something within a shard: take that of a write to the same key. */
  minRevision?: number;
}

/** A range of keys in unsigned bytewise order (which differs from JavaScript's `<` for some strings). */
export interface ScanOptions extends ReadOptions {
  prefix?: Bytes;
  gte?: Bytes;
  gt?: Bytes;
  lt?: Bytes;
  lte?: Bytes;
  /** From the last key to the first. */
  reverse?: boolean;
  /** The most entries to return. */
  limit?: number;
  /** The most bytes that one page may have. Default 256 KiB. */
  pageBytes?: number;
  /** Leaves the values away: they come back empty. */
  keysOnly?: boolean;
  /**
   * All pages show one moment; fails with ERAFT_SNAPSHOT_LOST when it cannot be kept. Without it, each page is of its own.
   * Over several shards, their writes wait a few milliseconds while it begins, and it is linearizable even if `stale` is asked for.
   */
  snapshot?: boolean;
}

export interface WriteOptions extends CallOptions {
  /** Waits for the old entry and returns it. */
  previous?: boolean;
}

export interface Expiring {
  /** The key is gone after so many milliseconds, at least 1. Time in which its shard has no leader does not count. */
  ttlMs?: number | undefined;
}

/** One key, or a range as in `scan`. Neither: all keys. `timeoutMs` is for its beginning alone. */
export interface WatchOptions extends CallOptions, Pick<ScanOptions, 'prefix' | 'gte' | 'gt' | 'lt' | 'lte'> {
  key?: Bytes;
  /** First a put for each key that is there, then `ready`, without a gap to the changes. Where history is lost: `reset`, and the same again. */
  initial?: boolean | undefined;
  /** Goes on behind the batch that had this one, of a watch of the same keys. */
  cursor?: string | undefined;
}

/** `reset`: forget all keys, they are told anew. `ready`: all that was there has been told. Both come only with `initial`. */
export type Change<K, V> =
  | { readonly type: 'put'; readonly key: K; readonly value: V; readonly revision: number }
  | { readonly type: 'delete'; readonly key: K; readonly revision: number }
  | { readonly type: 'reset' }
  | { readonly type: 'ready' };

export interface ChangeBatch<K, V> {
  /** None in the first batch, which says that the watch has begun, and where only the cursor has moved. */
  readonly changes: readonly Change<K, V>[];
  readonly cursor: string;
}

export interface Watch<K, V> extends AsyncIterable<Change<K, V>> {
  /** The same changes as they arrive together, with cursors. */
  batches(): AsyncIterable<ChangeBatch<K, V>>;
}

export interface LockOptions {
  /** A holder or waiter that is not heard of for so long is passed over. At least 100; default 10,000. */
  ttlMs?: number | undefined;
  /** What `holder` and `watch` show while it is held. Default: empty. */
  value?: Bytes | undefined;
  /** Ends the wait; later it releases the lock. */
  signal?: AbortSignal | undefined;
  /** How long to wait for it. Default: for ever. */
  timeoutMs?: number | undefined;
  /** false: give up at once if somebody holds it, or waits for it. */
  wait?: boolean | undefined;
}

/** A lock that is held. It is renewed in the background, and keeps the process alive. */
export interface Held extends AsyncDisposable {
  /** Higher than that of each earlier holder. Give it to whatever the lock protects: a process that stands still notices no loss. */
  readonly token: number;
  /** Aborts when it is no longer held, for whichever reason; in a process that runs, before anybody else can hold it. */
  readonly lost: AbortSignal;
  /** Idempotent, and never rejects: if the cluster cannot be told, the lock is free after `ttlMs`. */
  release(): Promise<void>;
}

/** `revision: 0`: no entry. */
export type Condition = { key: Bytes } & ({ revision: number } | { value: Bytes } | { exists: boolean });

export type Operation =
  | ({ put: Bytes; value: Bytes } & Expiring)
  | { append: Bytes; value: Bytes }
  | { delete: Bytes }
  | ({ increment: Bytes; by: number } & Expiring);

export interface Written<T> {
  readonly revision: number;
  readonly previous?: T | undefined;
}

/** A failed condition is an answer: `index` is its place among the conditions, `current` the entry that it found. */
export type Decision<T> =
  | { ok: true; revision: number }
  | { ok: false; failed: readonly { index: number; current: T | undefined }[] };

/**
 * A replicated, ordered key-value store.
 *
 * Every method rejects with an EraftError (docs/errors.md), or a TypeError or RangeError for a wrong argument; none
 * throws. Keys have 1 to 4,096 bytes, values up to 1 MiB.
 */
export interface KeyValue<K = Encoding['bytes'], V = Encoding['bytes'], T = Entry<K, V>> extends AsyncDisposable {
  get(key: Bytes, o?: ReadOptions): Promise<V | undefined>;
  getEntry(key: Bytes, o?: ReadOptions): Promise<T | undefined>;
  /** All of one moment. Keys of several shards are read linearizably, even if `stale` is asked for. */
  getMany(keys: readonly Bytes[], o?: ReadOptions): Promise<(T | undefined)[]>;
  has(key: Bytes, o?: ReadOptions): Promise<boolean>;
  /** Each iteration starts anew. `pages()`: the same, page by page; `timeoutMs` is for each page. */
  scan(o?: ScanOptions): AsyncIterable<T> & { pages(): AsyncIterable<readonly T[]> };
  /**
   * Every change once, and those of a key in order: from this call on, or from behind `cursor`. It outlasts restarts, elections, splits
   * and moves, and ends when the store is closed. Each iteration starts at the same place.
   *
   * @throws ERAFT_HISTORY_LOST without `initial`, when it is more than 10 minutes or 128 MiB behind the changes of a shard
   */
  watch(o?: WatchOptions): Watch<K, V>;
  /** Without `ttlMs` the key lasts, whatever time it had. */
  put(key: Bytes, value: Bytes, o?: WriteOptions & Expiring): Promise<Written<T>>;
  /** Gives a key so long to live from now on; null: for ever. Value and revision stay. @returns false: there is no such key */
  touch(key: Bytes, ttlMs: number | null, o?: CallOptions): Promise<boolean>;
  /** To an absent key: like put. A key that expires keeps its time. @returns the new length of the value in bytes */
  append(key: Bytes, suffix: Bytes, o?: CallOptions): Promise<{ revision: number; length: number }>;
  /** The value is a decimal integer within +-(2^53 - 1); an absent one counts as 0. `ttlMs` is for a key that has none yet. @param by - default 1 */
  increment(key: Bytes, by?: number, o?: CallOptions & Expiring): Promise<{ revision: number; value: number }>;
  delete(key: Bytes, o?: WriteOptions): Promise<Written<T>>;
  /**
   * Deletes at most 100,000 keys; more need a limit and several calls.
   *
   * Over several shards it is one deletion for each, in order: others may see it half done, and when it fails after keys were
   * deleted, its outcome is `unknown`.
   *
   * @returns how many keys there were, and the revision of the last deletion
   */
  deleteRange(
    o: Omit<ScanOptions, 'snapshot' | 'pageBytes' | 'keysOnly'>,
  ): Promise<{ revision: number; count: number }>;
  compareAndSwap(when: Condition, value: Bytes, o?: CallOptions & Expiring): Promise<Decision<T>>;
  /** All operations or, when a condition fails, none. Their keys may be in any shards. */
  transact(ops: readonly Operation[], o?: CallOptions & { when?: readonly Condition[] }): Promise<Decision<T>>;
  /**
   * Waits until all who asked before have had the lock. While it is held, `name` is a key whose revision is the token.
   *
   * @throws ERAFT_LOCK_TAKEN after `timeoutMs`
   */
  lock(name: Bytes, o?: LockOptions): Promise<Held>;
  /** undefined: the lock is free. */
  holder(name: Bytes, o?: ReadOptions): Promise<{ value: V; token: number } | undefined>;
  /** The same store, other types. It shares everything with this one: closing either closes both. */
  as<A extends E, B extends E>(key: A, value: B): KeyValue<Encoding[A], Encoding[B]>;
  status(o?: CallOptions): Promise<ClusterStatus>;
  /** Waits for pending calls, then rejects what is left with ERAFT_CLOSED. Idempotent. @param o.timeoutMs - default 5,000 */
  close(o?: { timeoutMs?: number | undefined }): Promise<void>;
}
