// Reads the keys of Redis databases with SCAN. A position is a database and a SCAN cursor. It is valid only until Redis
// restarts, because each process seeds its hash tables differently.

import { isIP } from 'node:net';
import { MiB } from '../../base/limits.js';
import { type CollectionSource, elementBytes } from '../../client/collections/elements.js';
import type { PutEntry } from '../../client/key-value.js';
import { type CollectionType, isCollectionType } from '../../proto/collection-type.js';
import { DATABASE_COUNT, splitStoredKey, storedKey } from '../../proto/redis-databases.js';
import { UsageError } from '../exit.js';
import { Redis } from '../libraries/ioredis.js';
import { type CollectionPart, concatenate, findElementProblem, readParts } from './collection-parts.js';
import { findSizeProblem } from './json-lines.js';
import { readStreamState } from './redis-stream-state.js';
import type { ImportBatch, ImportSource, OnUnsupported, Selection } from './source.js';
import { cannotResume, fingerprint, type SourceServer, sourceError } from './source-server.js';

const SCAN_COUNT = 1_000;
const BATCH_BYTES_MAX = 4 * MiB;
/** The approximate memory of an empty Buffer. */
const WORD_OVERHEAD_BYTES = 100;
/** The reply of PTTL for a key without a TTL. */
const PERMANENT = -1;

export class RedisSource implements ImportSource {
  readonly #server: SourceServer;
  readonly #selection: Selection;
  readonly #onUnsupported: OnUnsupported;
  readonly #redis: Redis;
  /** Explains a failure better than the error of a command, which only says that the connection is closed. */
  #socketError: Error | undefined;
  /** The selected database. */
  #database = 0;

  constructor(server: SourceServer, selection: Selection, onUnsupported: OnUnsupported) {
    this.#server = server;
    this.#selection = selection;
    this.#onUnsupported = onUnsupported;
    const { host, port, tls, timeoutMs } = server;
    this.#redis = new Redis({
      host,
      port,
      ...(tls && { tls: isIP(host) === 0 ? { ...tls, servername: host } : tls }),
      connectTimeout: timeoutMs,
      socketTimeout: timeoutMs,
      disconnectTimeout: 0,
      lazyConnect: true,
      enableReadyCheck: false,
      disableClientInfo: true,
      retryStrategy: () => null, // A new connection could reach a restarted server, for which the cursor is wrong.
    }).on('error', (error) => {
      this.#socketError ??= error;
    });
  }

  async *read(): AsyncGenerator<ImportBatch> {
    try {
      await this.#connect();
      yield* this.#scanDatabases(await this.#identify());
    } catch (error) {
      throw sourceError(this.#server, this.#socketError ?? error);
    }
  }

  close(): void {
    this.#redis.disconnect();
  }

  /** Sends AUTH explicitly, because the client ignores some of its failures while it connects. */
  async #connect(): Promise<void> {
    const { user, password } = this.#server;
    await this.#redis.connect();
    if (password !== undefined) await this.#redis.call('AUTH', user === undefined ? [password] : [user, password]);
  }

  /** Returns the fingerprint of this scan, or undefined if the server does not report a run id. */
  async #identify(): Promise<string | undefined> {
    const info = await this.#redis.info('server');
    if (/^\w+_mode:cluster/m.test(info))
      throw new UsageError(
        'cannot import from Redis Cluster',
        'this node holds only a part of the keys',
        'load the RDB file of each primary into a standalone Redis, and import from there',
      );
    const runId = /^run_id:(\w+)/m.exec(info)?.[1];
    return runId && fingerprint(`${runId}/${this.#server.database}`, this.#selection.prefix);
  }

  /** Selects each database in turn. INFO alone is not enough, because some servers, such as eraft, may omit one. */
  async *#selectDatabases(first: number): AsyncGenerator<number> {
    const { database: only } = this.#server;
    const info = only === undefined ? await this.#redis.info('keyspace') : '';
    const required = only === undefined ? Array.from(info.matchAll(/^db(\d+):/gm), ([, n]) => Number(n)) : [only];
    const optional = only === undefined ? Array(DATABASE_COUNT).keys() : [];
    for (const database of [...new Set([...required, ...optional])].sort((a, b) => a - b)) {
      if (database < first) continue;
      try {
        if (database !== this.#database) await this.#redis.select(database);
      } catch (error) {
        if (required.includes(database) || (error as Error).name !== 'ReplyError') throw error;
        continue;
      }
      this.#database = database;
      yield database;
    }
  }

  async *#scanDatabases(scanId: string | undefined): AsyncGenerator<ImportBatch> {
    const { resume } = this.#selection;
    if (resume !== undefined && !new RegExp(`^${scanId}\\.\\d+\\.\\d+$`).test(resume))
      throw cannotResume('Redis has restarted, or the position belongs to another server, database or prefix');
    const [, first = '0', cursor = '0'] = resume?.split('.') ?? [];
    for await (const database of this.#selectDatabases(Number(first)))
      yield* this.#scan(scanId, database === Number(first) ? cursor : '0');
  }

  /** Returns the key under which eraft's Redis listener finds a key of the selected database. */
  #storedKey(key: Buffer): Buffer {
    return storedKey(this.#database, key);
  }

  #findKeyProblem(key: Buffer, valueBytes: number): string | undefined {
    if (this.#database >= DATABASE_COUNT) return `a database number above ${DATABASE_COUNT - 1}`;
    if (this.#database === 0 && splitStoredKey(key.toString('latin1'))[0] !== 0)
      return 'the key prefix of another database';
    return findSizeProblem(this.#storedKey(key).length, valueBytes);
  }

  async *#scan(scanId: string | undefined, firstCursor: string): AsyncGenerator<ImportBatch> {
    const { prefix } = this.#selection;
    const pattern = Buffer.from(`${prefix.toString('latin1').replace(/[\\*?[\]]/g, '\\$&')}*`, 'latin1');
    let cursor = firstCursor;
    do {
      yield { entries: [], position: scanId && `${scanId}.${this.#database}.${cursor}` };
      const reply = await this.#redis.callBuffer('SCAN', cursor, 'MATCH', pattern, 'COUNT', SCAN_COUNT);
      const [next, keys] = reply as [Buffer, Buffer[]];
      const types = await this.#queryEach<string>('type', keys);
      for (const group of await this.#groupBySize(keys, types))
        yield { entries: await this.#fetch(group), position: undefined };
      yield* this.#readCollections(keys, types);
      cursor = next.toString();
    } while (cursor !== '0');
  }

  async *#readCollections(keys: Buffer[], types: string[]): AsyncGenerator<ImportBatch> {
    const readers = types.flatMap((type, i) =>
      isCollectionType(type) ? this.#readCollection(keys[i] as Buffer, type) : [],
    );
    let [parts, bytes] = [[] as CollectionPart[], 0];
    for await (const part of concatenate(readers)) {
      parts.push({ ...part, key: this.#storedKey(Buffer.from(part.key)) });
      for (const element of part.elements) bytes += elementBytes(element) + WORD_OVERHEAD_BYTES * element.length;
      if (bytes < BATCH_BYTES_MAX) continue;
      yield { entries: [], parts, position: undefined };
      [parts, bytes] = [[], 0];
    }
    yield { entries: [], parts, position: undefined };
  }

  async *#readCollection(key: Buffer, collection: CollectionType): AsyncGenerator<CollectionPart, void> {
    const call: CollectionSource['call'] = (name, ...args) => this.#redis.callBuffer(name, args as Buffer[]);
    for await (const part of readParts({
      key,
      collection,
      call,
      readStreamState: () => readStreamState({ key, call }),
    })) {
      const problem = this.#findKeyProblem(key, 0) ?? findElementProblem(part, 'redis');
      if (problem !== undefined) this.#onUnsupported(key, problem);
      const ttlMs = part.more ? PERMANENT : await this.#redis.pttl(key);
      if (problem !== undefined || (ttlMs <= 0 && ttlMs !== PERMANENT)) {
        // The key is skipped or has expired. An empty first part deletes the earlier parts.
        if (part.part > 0) yield { key, collection, part: 0, more: true, elements: [] };
        return;
      }
      yield ttlMs === PERMANENT ? part : { ...part, ttlMs: Math.min(ttlMs, Number.MAX_SAFE_INTEGER) };
    }
  }

  /** Divides the supported strings into groups whose values fit into one batch. */
  async #groupBySize(keys: Buffer[], types: string[]): Promise<Buffer[][]> {
    const strings = keys.filter((key, i) => {
      // The type is `none` if the key was deleted after SCAN returned it.
      if (types[i] !== 'string' && types[i] !== 'none' && !isCollectionType(types[i]))
        this.#onUnsupported(key, `the Redis type ${types[i]}`);
      return types[i] === 'string';
    });
    const lengths = await this.#queryEach<number>('strlen', strings);
    const groups: Buffer[][] = [];
    let bytesLeft = -1;
    for (const [i, key] of strings.entries()) {
      const length = lengths[i] ?? 0;
      const problem = this.#findKeyProblem(key, length);
      if (problem !== undefined) {
        this.#onUnsupported(key, problem);
        continue;
      }
      if (length > bytesLeft) {
        groups.push([]);
        bytesLeft = BATCH_BYTES_MAX;
      }
      groups.at(-1)?.push(key);
      bytesLeft -= length;
    }
    return groups;
  }

  async #queryEach<T>(command: 'type' | 'strlen', keys: Buffer[]): Promise<T[]> {
    return unwrapReplies(await this.#redis.pipeline(keys.map((key) => [command, key])).exec()) as T[];
  }

  /** Reads in a transaction, so that each value is paired with its own TTL. */
  async #fetch(keys: Buffer[]): Promise<PutEntry[]> {
    const transaction = this.#redis.multi().mgetBuffer(keys);
    for (const key of keys) transaction.pttl(key);
    const [values, ...ttls] = unwrapReplies(await transaction.exec()) as [(Buffer | null)[], ...number[]];
    return keys.flatMap((key, i) => {
      const [value, ttlMs = 0] = [values[i], ttls[i]];
      if (!value || (ttlMs <= 0 && ttlMs !== PERMANENT)) return [];
      return {
        key: this.#storedKey(key),
        value,
        ttlMs: ttlMs === PERMANENT ? undefined : Math.min(ttlMs, Number.MAX_SAFE_INTEGER),
      };
    });
  }
}

function unwrapReplies(replies: [Error | null, unknown][] | null): unknown[] {
  return (replies ?? []).map(([error, reply]) => {
    if (error !== null) throw error;
    return reply;
  });
}
