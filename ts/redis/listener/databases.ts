// Parses and selects the numbered databases. ts/redis/proto/databases.ts maps their keys.
import { fromLatin1 } from '../../base/bytes.js';
import { DATABASE_COUNT } from '../proto/databases.js';
import { parseInteger, throwRedisError } from './replies.js';
import type { Args } from './request-reader.js';

const SELECT = fromLatin1('select');

/** @throws RedisError */
export function parseDatabase(arg: Buffer | undefined): number {
  const database = parseInteger(arg);
  return database >= 0 && database < DATABASE_COUNT ? database : throwRedisError('ERR DB index is out of range');
}

/** Each request to the state machine starts in database 0. This command switches the rest of the request. */
export const selectCommand = (database: number): Args => [SELECT, fromLatin1(String(database))];
