// Commands on the whole key space, across all shards: KEYS, SCAN, DBSIZE and FLUSHDB.

import { randomInt } from 'node:crypto';
import { fromLatin1 } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { KiB } from '../base/limits.js';
import { parseRange } from '../client/range.js';
import { type Command, type Commands, READS_ALL, WRITES_ALL } from './command.js';
import { gathering } from './data.js';
import { demandPattern, matches, prefixOf } from './glob.js';
import { array, bulk, integer, nameOf, OK, parseInteger, type Reply, refuse, SYNTAX, textOf } from './replies.js';
import type { Words } from './request-reader.js';
import type { Session } from './session.js';

const PAGE_BYTES = 32 * KiB;
const COUNT_DEFAULT = 10;
const COUNT_MAX = 10_000;
const FLUSH_KEYS = 10_000;

/** Yields, in key order, pages of the keys that start with the pattern's literal prefix. */
async function* pagesOf({ shared, line }: Session, pattern: string, o: { gt?: Buffer; limit?: number } = {}) {
  const prefix = fromLatin1(prefixOf(demandPattern(pattern)));
  for await (const page of shared.store.scan({ prefix, keysOnly: true, pageBytes: PAGE_BYTES, ...o }).pages()) {
    if (line.isClosed) return;
    yield page.map(({ key }) => key);
  }
}

async function matchesIn({ shared }: Session, page: Uint8Array[], pattern: string): Promise<Uint8Array[]> {
  const found: Uint8Array[] = [];
  await shared.pace.each(page.values(), (key) => matches(pattern, textOf(key)) && found.push(key));
  return found;
}

function keys(session: Session, words: Words): Promise<Reply> {
  return gathering(session, async (keep) => {
    const [pattern, found] = [textOf(words[1]), [] as Reply[]];
    for await (const page of pagesOf(session, pattern))
      found.push(...(await matchesIn(session, page, pattern)).map(keep));
    return array(found);
  });
}

function scanOptions(words: Words): { pattern: string; limit: number; type: string } {
  if (!/^\d{1,20}$/.test(nameOf(words[1]))) refuse('ERR invalid cursor');
  const options = { pattern: '*', limit: COUNT_DEFAULT, type: 'string' };
  for (let at = 2; at < words.length; at += 2) {
    const [name, value] = [nameOf(words[at]), words[at + 1] ?? refuse(SYNTAX)];
    if (name === 'match') options.pattern = textOf(value);
    else if (name === 'type') options.type = nameOf(value);
    else if (name === 'count' && parseInteger(value) > 0) options.limit = Math.min(parseInteger(value), COUNT_MAX);
    else refuse(SYNTAX);
  }
  return options;
}

/**
 * Redis clients require a numeric cursor, so it is a random id under which this node caches the last key. An unknown
 * cursor restarts the scan, which is allowed because SCAN may return a key twice but must not miss one.
 */
function scan(session: Session, words: Words): Promise<Reply> {
  return gathering(session, async (keep) => {
    const { pattern, limit, type } = scanOptions(words);
    const { cursors } = session.shared;
    const gt = cursors.get(textOf(words[1]));
    const found: Reply[] = [];
    let [left, cursor] = [type === 'string' ? limit : 0, '0'];
    for await (const page of pagesOf(session, pattern, { limit: left, ...(gt && { gt }) })) {
      found.push(...(await matchesIn(session, page, pattern)).map(keep));
      for (const key of page) {
        if (--left > 0) continue;
        cursor = String(randomInt(1, 2 ** 48));
        cursors.add(cursor, key);
      }
    }
    return array([bulk(cursor), array(found)]);
  });
}

async function size(session: Session): Promise<Reply> {
  let count = 0;
  for await (const page of pagesOf(session, '*')) count += page.length;
  return integer(count);
}

async function flush({ shared }: Session, words: Words): Promise<Reply> {
  if (words.length > 2 || !['', 'sync', 'async'].includes(nameOf(words[1]))) refuse(SYNTAX);
  const hasMore = async (): Promise<boolean> =>
    (await shared.store.deleteRange({ gte: '', limit: FLUSH_KEYS })).count === FLUSH_KEYS;
  const inPart = (cause: Error): never => {
    throw new EraftError('ERAFT_OUTCOME_UNKNOWN', `some keys were deleted before this error: ${cause.message}`, { cause });
  };
  for (let goesOn = await hasMore(); goesOn; ) goesOn = await hasMore().catch(inPart);
  return OK;
}

function matching(patternOf: (words: Words) => string): Pick<Command, 'lane' | 'needs' | 'logged'> {
  const prefix = (words: Words): Buffer => fromLatin1(prefixOf(patternOf(words)));
  return {
    lane: 'alone',
    needs: (words) => [{ right: 'read', keys: parseRange({ prefix: prefix(words) }) }],
    logged: (_, words) => ({ words, keys: [prefix(words)] }),
  };
}

const EVERYTHING = matching(() => '*');
const FLUSH: Command = { ...EVERYTHING, arity: -1, needs: WRITES_ALL, isAct: true, run: flush };

export const LISTINGS: Commands = {
  keys: { ...matching((words) => textOf(words[1])), arity: 2, run: keys },
  scan: { ...matching((words) => scanOptions(words).pattern), arity: -2, run: scan },
  dbsize: { ...EVERYTHING, arity: 1, needs: READS_ALL, run: size },
  flushdb: FLUSH,
  flushall: FLUSH,
};
