// The numbered databases of SELECT. A key of database 0 is stored as it is, and a key of another database gets a
// prefix. Routing, permissions and WATCH use this stored key. native/redis/src/database.rs has the same mapping.
import { fromLatin1 } from '../../base/bytes.js';

export const DATABASE_COUNT = 16;
/** Database 0 does not list or flush the keys with this prefix. */
export const RESERVED_PREFIX = '__redis_db:';
/** The first key after all keys with `RESERVED_PREFIX`: `;` is the byte after `:`. */
const RESERVED_END = '__redis_db;';

export const databasePrefix = (database: number): string => (database === 0 ? '' : `${RESERVED_PREFIX}${database}:`);

/** An empty key stays empty, because it is invalid in every database. */
export function storedKey(database: number, key: Buffer): Buffer {
  return database === 0 || key.length === 0 ? key : Buffer.concat([fromLatin1(databasePrefix(database)), key]);
}

export function storedKeys(database: number, keys: readonly Buffer[]): readonly Buffer[] {
  return database === 0 ? keys : keys.map((key) => storedKey(database, key));
}

/** The inverse of `storedKey`, for keys in Latin-1 strings with one character per byte. */
export function splitStoredKey(stored: string): [database: number, key: string] {
  if (stored.startsWith(RESERVED_PREFIX))
    for (let database = 1; database < DATABASE_COUNT; database++) {
      const prefix = databasePrefix(database);
      if (stored.startsWith(prefix)) return [database, stored.slice(prefix.length)];
    }
  return [0, stored];
}

/** Returns the ranges that hold the stored keys of a database, in key order. */
export function databaseRanges(database: number): { readonly gte?: string; readonly lt?: string }[] {
  if (database === 0) return [{ lt: RESERVED_PREFIX }, { gte: RESERVED_END }];
  // The end is the prefix with its final `:` replaced by the next byte, `;`.
  return [{ gte: databasePrefix(database), lt: `${RESERVED_PREFIX}${database};` }];
}
