// The numbered databases of SELECT. A key of database 0 is stored as it is, and a key of another database gets a
// prefix. Routing, permissions and WATCH use this stored key. native/redis/src/database.rs has the same mapping.
import { fromLatin1 } from '../../base/bytes.js';
import type { RangeOptions } from '../../client/key-value.js';
import { parseInteger, throwRedisError } from './replies.js';
import type { Args } from './request-reader.js';

export const DATABASE_COUNT = 16;
/** Database 0 does not list or flush the keys with this prefix. */
const RESERVED_PREFIX = '__redis_db:';
/** The first key after all keys with `RESERVED_PREFIX`. */
const RESERVED_END = '__redis_db;';
const SELECT = fromLatin1('select');

export const databasePrefix = (database: number): string => (database === 0 ? '' : `${RESERVED_PREFIX}${database}:`);

/** An empty key stays empty, because it is invalid in every database. */
export function storedKey(database: number, key: Buffer): Buffer {
  return database === 0 || key.length === 0 ? key : Buffer.concat([fromLatin1(databasePrefix(database)), key]);
}

export function storedKeys(database: number, keys: Args): Args {
  return database === 0 ? keys : keys.map((key) => storedKey(database, key));
}

/** The inverse of `storedKey`. */
export function splitStoredKey(stored: string): [database: number, key: string] {
  if (stored.startsWith(RESERVED_PREFIX))
    for (let database = 1; database < DATABASE_COUNT; database++) {
      const prefix = databasePrefix(database);
      if (stored.startsWith(prefix)) return [database, stored.slice(prefix.length)];
    }
  return [0, stored];
}

/** Returns the ranges that hold the stored keys of a database, in key order. */
export function databaseRanges(database: number): RangeOptions<string>[] {
  if (database === 0) return [{ lt: RESERVED_PREFIX }, { gte: RESERVED_END }];
  return [{ gte: databasePrefix(database), lt: `${RESERVED_PREFIX}${database};` }];
}

/** @throws RedisError */
export function parseDatabase(arg: Buffer | undefined): number {
  const database = parseInteger(arg);
  return database >= 0 && database < DATABASE_COUNT ? database : throwRedisError('ERR DB index is out of range');
}

/** Each request to the state machine starts in database 0. This command switches the rest of the request. */
export const selectCommand = (database: number): Args => [SELECT, fromLatin1(String(database))];
