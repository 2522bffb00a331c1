// Commands on the whole key space, across all shards: KEYS, SCAN, DBSIZE and FLUSHDB.

import { randomInt } from 'node:crypto';
import { fromLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { KiB, LIMITS, MiB } from '../../base/limits.js';
import { resolveRange } from '../../client/range.js';
import { KEY_WORK } from '../../kv/auth/quota.js';
import { flushEvent } from '../../kv/events/event.js';
import { type Command, type Commands, requireReadAll, requireWriteAll } from './command.js';
import { literalPrefix, matchesGlob, validatePattern } from './glob.js';
import { withReplyAccounting } from './key-commands.js';
import { LruCache } from './lru-cache.js';
import {
  array,
  bulk,
  integer,
  lowerCaseArg,
  OK,
  parseInteger,
  type Reply,
  SYNTAX_ERROR,
  throwRedisError,
  toByteString,
} from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';
import type { RedisStore } from './store.js';
import type { TimeSlicer } from './time-slicer.js';

const PAGE_BYTES = 32 * KiB;
const CURSOR_CACHE_BYTES_MAX = 8 * MiB;
const COUNT_DEFAULT = 10;
const COUNT_MAX = 10_000;

/** Yields, in key order, pages of the keys that start with the pattern's literal prefix. */
async function* scanKeyPages(
  store: RedisStore,
  { connection, caller }: Session,
  pattern: string,
  options: { gt?: Buffer; limit?: number } = {},
) {
  const prefix = fromLatin1(literalPrefix(validatePattern(pattern)));
  for await (const page of store.scan({ prefix, keysOnly: true, pageBytes: PAGE_BYTES, ...options }).pages()) {
    if (connection.isClosed) return;
    caller?.chargeWork(KEY_WORK * page.length);
    yield page.map(({ key }) => key);
  }
}

async function filterMatches(timeSlicer: TimeSlicer, page: Uint8Array[], pattern: string): Promise<Uint8Array[]> {
  const found: Uint8Array[] = [];
  // Matching can be slow, so the loop periodically yields to the event loop.
  await timeSlicer.forEach(page.values(), (key) => matchesGlob(pattern, toByteString(key)) && found.push(key));
  return found;
}

/** Implements KEYS. `withReplyAccounting` counts each key passed to `encodeValue` against the reply's memory limit. */
function keys(store: RedisStore, session: Session, args: Args, timeSlicer: TimeSlicer): Promise<Reply> {
  return withReplyAccounting(session, async (encodeValue) => {
    const [pattern, found] = [toByteString(args[1]), [] as Reply[]];
    for await (const page of scanKeyPages(store, session, pattern))
      found.push(...(await filterMatches(timeSlicer, page, pattern)).map(encodeValue));
    return array(found);
  });
}

function parseScanOptions(args: Args): { pattern: string; limit: number; type: string } {
  if (!/^\d{1,20}$/.test(lowerCaseArg(args[1]))) throwRedisError('ERR invalid cursor');
  const options = { pattern: '*', limit: COUNT_DEFAULT, type: 'string' };
  for (let index = 2; index < args.length; index += 2) {
    const [name, value] = [lowerCaseArg(args[index]), args[index + 1] ?? throwRedisError(SYNTAX_ERROR)];
    if (name === 'match') options.pattern = toByteString(value);
    else if (name === 'type') options.type = lowerCaseArg(value);
    else if (name === 'count' && parseInteger(value) > 0) options.limit = Math.min(parseInteger(value), COUNT_MAX);
    else throwRedisError(SYNTAX_ERROR);
  }
  return options;
}

/** Returns the last key that a scan has returned, or undefined for the cursor 0, which starts a scan. */
function lastKeyOfCursor(cursors: LruCache, cursor: string): Buffer | undefined {
  if (Number(cursor) === 0) return undefined;
  return (
    cursors.get(cursor) ??
    throwRedisError(
      'ERR invalid cursor: it is from another node, or this node has restarted or discarded it. Start again with cursor 0, and send all calls of the scan to one node',
    )
  );
}

/**
 * Implements SCAN. Redis clients require a numeric cursor, so the cursor is a random id under which this node caches
 * the last key. An unknown cursor is an error. Restarting the scan instead would never end if a load balancer sends the
 * calls to different nodes.
 */
function scan(
  store: RedisStore,
  session: Session,
  args: Args,
  timeSlicer: TimeSlicer,
  cursors: LruCache,
): Promise<Reply> {
  return withReplyAccounting(session, async (encodeValue) => {
    const { pattern, limit, type } = parseScanOptions(args);
    const gt = lastKeyOfCursor(cursors, toByteString(args[1]));
    const found: Reply[] = [];
    // All values are strings, so for any other TYPE the limit is 0. The cursor stays '0' ("scan complete") unless the
    // limit is reached.
    let [remaining, cursor] = [type === 'string' ? limit : 0, '0'];
    for await (const page of scanKeyPages(store, session, pattern, { limit: remaining, ...(gt && { gt }) })) {
      found.push(...(await filterMatches(timeSlicer, page, pattern)).map(encodeValue));
      for (const key of page) {
        if (--remaining > 0) continue;
        cursor = String(randomInt(1, 2 ** 48));
        cursors.add(cursor, key, session.caller?.name);
      }
    }
    return array([bulk(cursor), array(found)]);
  });
}

async function dbSize(store: RedisStore, session: Session): Promise<Reply> {
  let count = 0;
  for await (const page of scanKeyPages(store, session, '*')) count += page.length;
  return integer(count);
}

async function flushDb(store: RedisStore, args: Args): Promise<Reply> {
  if (args.length > 2 || !['', 'sync', 'async'].includes(lowerCaseArg(args[1]))) throwRedisError(SYNTAX_ERROR);
  // All connections share one client, whose later writes wait for a deleteRange. The limit lets them run between calls.
  const limit = LIMITS.deleteRangeKeysMax;
  const deleteBatch = async (): Promise<boolean> => (await store.deleteRange({ gte: '', limit })).count === limit;
  const throwPartialFailure = (cause: Error): never => {
    throw new EraftError('ERAFT_OUTCOME_UNKNOWN', `some keys were deleted before this error: ${cause.message}`, {
      cause,
    });
  };
  for (let mayHaveMore = await deleteBatch(); mayHaveMore; )
    mayHaveMore = await deleteBatch().catch(throwPartialFailure);
  return OK;
}

/**
 * Returns the common fields of a command that reads all keys matching a pattern. The command is `exclusive`: it never
 * runs concurrently with another command of its connection. The pattern's literal prefix determines the required
 * permission. Inside MULTI, the command goes through the Raft log (`replicated`), and the prefix also selects the
 * shard.
 */
function patternCommand(patternOf: (args: Args) => string): Pick<Command, 'ordering' | 'permissions' | 'replicated'> {
  const prefix = (args: Args): Buffer => fromLatin1(literalPrefix(patternOf(args)));
  return {
    ordering: 'exclusive',
    permissions: (args) => [{ right: 'read', keys: resolveRange({ prefix: prefix(args) }) }],
    replicated: (_, args) => ({ args, keys: [prefix(args)] }),
  };
}

const ALL_KEYS_COMMAND = patternCommand(() => '*');

/** As in Redis, `arity` includes the command name, and a negative arity is a minimum. */
export function keyspaceCommands(store: RedisStore, timeSlicer: TimeSlicer): Commands {
  const flush: Command = {
    ...ALL_KEYS_COMMAND,
    arity: -1,
    permissions: requireWriteAll,
    isAudited: true,
    async run({ caller }, args) {
      const reply = await flushDb(store, args).catch((error: unknown) => {
        if (EraftError.is(error) && error.outcome === 'unknown')
          caller?.recordEvent(flushEvent(/* isConfirmed */ false));
        throw error;
      });
      caller?.recordEvent(flushEvent(/* isConfirmed */ true));
      return reply;
    },
  };
  // Maps SCAN cursors to the last key that was returned.
  const cursors = new LruCache(CURSOR_CACHE_BYTES_MAX);
  return {
    keys: {
      ...patternCommand((args) => toByteString(args[1])),
      arity: 2,
      run: (session, args) => keys(store, session, args, timeSlicer),
    },
    scan: {
      ...patternCommand((args) => parseScanOptions(args).pattern),
      arity: -2,
      run: (session, args) => scan(store, session, args, timeSlicer, cursors),
    },
    dbsize: { ...ALL_KEYS_COMMAND, arity: 1, permissions: requireReadAll, run: (session) => dbSize(store, session) },
    flushdb: flush,
    flushall: flush,
  };
}
