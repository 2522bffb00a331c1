// The entry point `eraft/level`: exposes a store as an abstract-level database.

import { type AbstractDatabaseOptions, AbstractLevel } from 'abstract-level';
import { type Bytes, copyBytes, demandBytes } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { UnderWay } from '../base/under-way.js';
import type { KeyValue } from '../client/key-value.js';
import { bufferOf, type IteratorOptions, LevelIterator, type LevelRange, scanRange } from './level-iterator.js';
import { deleteAll, readEach } from './many.js';
import { Connection, type Source } from './source.js';

export type { Source } from './source.js';

/** Options for {@link EraftLevel}, in addition to those of abstract-level. */
export interface EraftLevelOptions<K, V> extends AbstractDatabaseOptions<K, V> {
  /**
   * Prepended to every key that the database stores. Default: `'level:'`. With `''`, the database covers the whole
   * store, and the empty key is not allowed.
   */
  prefix?: Bytes | undefined;
}

type BatchOperation = { type: 'put'; key: Uint8Array; value: Uint8Array } | { type: 'del'; key: Uint8Array };

const MANIFEST = {
  encodings: { buffer: true }, // Not `view`: with it, Level would strip the byte order mark when it decodes text.
  permanence: true,
  seek: true,
  has: true,
  implicitSnapshots: false,
  explicitSnapshots: false,
  createIfMissing: false,
  errorIfExists: false,
};

/** The errors of a getMany that is too large to be atomic. Its keys are then read individually. */
const TOO_WIDE = ['ERAFT_BATCH_TOO_LARGE', 'ERAFT_FRAME_TOO_LARGE'];

/**
 * An abstract-level database that is backed by a `Store` or `Client`. Reads are linearizable, writes are durable, and a
 * batch is one transaction of at most 2 MiB. Iterators do not use snapshots. See docs/adapters.md.
 *
 * @example
 * const db = new EraftLevel(store, { valueEncoding: 'json' });
 * await db.put('user/1', { name: 'Ada' });
 */
export class EraftLevel<K = string, V = string> extends AbstractLevel<Buffer | Uint8Array | string, K, V> {
  readonly #connection: Connection<'bytes', 'bytes'>;
  readonly #prefix: Uint8Array;
  /**
   * Set by `_open`, which Level calls before any other method. It is not a promise, because calls must reach the store
   * synchronously, so that buffers are copied before the caller reuses them.
   */
  #kv!: KeyValue;
  /** Multi-step operations in progress. `_close` waits for them, because Level does not. */
  readonly #underWay = new UnderWay();

  /**
   * @param source - An open `Store` or `Client`, or a function that opens one.
   * @throws `TypeError` if `source` is neither, or if `prefix` is not a string or `Uint8Array`.
   */
  constructor(source: Source, { prefix = 'level:', ...options }: EraftLevelOptions<K, V> = {}) {
    demandBytes(prefix, 'prefix');
    const connection = new Connection(source, 'bytes', 'bytes');
    super(MANIFEST, options);
    this.#connection = connection;
    this.#prefix = copyBytes(prefix);
  }

  protected async _open(): Promise<void> {
    this.#kv = await this.#connection.open();
  }

  protected async _close(): Promise<void> {
    await Promise.allSettled(this.#underWay.all);
    await this.#connection.close();
  }

  protected async _get(key: Uint8Array): Promise<Buffer | undefined> {
    const value = await this.#kv.get(this.#stored(key));
    return value && bufferOf(value);
  }

  protected async _getMany(keys: Uint8Array[]): Promise<(Buffer | undefined)[]> {
    const values = await this.#underWay.track(this.#valuesOf(keys.map((key) => this.#stored(key))));
    return values.map((value) => value && bufferOf(value));
  }

  async #valuesOf(stored: Uint8Array[]): Promise<(Uint8Array | undefined)[]> {
    const kv = this.#kv;
    try {
      return (await kv.getMany(stored)).map((entry) => entry?.value);
    } catch (error) {
      if (!EraftError.is(error) || !TOO_WIDE.includes(error.code)) throw error;
      return readEach(stored, (key) => kv.get(key));
    }
  }

  protected async _has(key: Uint8Array): Promise<boolean> {
    return await this.#kv.has(this.#stored(key));
  }

  protected _hasMany(keys: Uint8Array[]): Promise<boolean[]> {
    const stored = keys.map((key) => this.#stored(key));
    return this.#underWay.track(readEach(stored, (key) => this.#kv.has(key)));
  }

  protected async _put(key: Uint8Array, value: Uint8Array): Promise<void> {
    await this.#kv.put(this.#stored(key), value);
  }

  protected async _del(key: Uint8Array): Promise<void> {
    await this.#kv.delete(this.#stored(key));
  }

  protected async _batch(operations: BatchOperation[]): Promise<void> {
    const ours = operations.map((op) =>
      op.type === 'put' ? { put: this.#stored(op.key), value: op.value } : { delete: this.#stored(op.key) },
    );
    await this.#kv.transact(ours);
  }

  protected async _clear(range: LevelRange): Promise<void> {
    await this.#underWay.track(
      deleteAll(this.#kv, scanRange(this.#prefix, range), range.limit < 0 ? undefined : range.limit),
    );
  }

  protected _iterator(options: IteratorOptions): object {
    return new LevelIterator(this, options, this.#connection.open(), this.#prefix);
  }

  #stored(key: Uint8Array): Uint8Array {
    return Buffer.concat([this.#prefix, key]);
  }
}
