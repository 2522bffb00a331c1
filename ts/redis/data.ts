// Commands on individual keys. native/core/src/redis implements their semantics. This file defines which arguments are
// keys, and the fast paths that bypass that interpreter.
import { EraftError } from '../base/errors.js';
import { LIMITS, MiB } from '../base/limits.js';
import { keyPermission } from '../kv/access/access.js';
import { type Command, type Commands, wordAt } from './command.js';
import { type Answer, array, bulk, integer, integerIn, nil, OK, type Reply, refuse, textOf } from './replies.js';
import type { Words } from './request-reader.js';
import type { Session } from './session.js';
import { isPossibleKey } from './store.js';

/** The size limit of replies such as those of MGET and KEYS. */
const REPLY_BYTES_MAX = 64 * MiB;

/** The limit on the key bytes that one DEL deletes atomically. Each key counts as at least 50 bytes. */
const DELETION_BYTES_MAX = 750_000;

const FIRST = (words: Words): Words => words.slice(1, 2);
const TWO = (words: Words): Words => words.slice(1, 3);
const ALL = (words: Words): Words => words.slice(1);
const PAIRS = (words: Words): Words => words.filter((_, i) => i % 2 === 1);

function writes(arity: number, keysOf = FIRST, right: 'read' | 'write' = 'write'): Command {
  return {
    arity,
    lane: 'write',
    needs: (words) => keysOf(words).map((key) => keyPermission(right, key)),
    logged: (_, words) => ({ words, keys: keysOf(words) }),
  };
}

/** A read that is executed through the Raft log, because only the state machine has the log time. */
const asks = (arity: number): Command => writes(arity, FIRST, 'read');

function reads(arity: number, run: (session: Session, words: Words) => Answer): Command {
  return { ...writes(arity, ALL, 'read'), lane: 'read', run };
}

function readsOne(reply: (value: Uint8Array | undefined, resp3: boolean) => Reply): Command {
  return reads(2, ({ shared, resp3 }, words) => {
    const key = wordAt(words, 1);
    return isPossibleKey(key) ? shared.store.get(key).then((value) => reply(value, resp3)) : reply(undefined, resp3);
  });
}

const valueReply = (value: Uint8Array | undefined, resp3: boolean): Reply =>
  value === undefined ? nil(resp3) : bulk(textOf(value));

export const GET = readsOne(valueReply);

/**
 * Executes a pipelined GET as a write, so that it keeps its position among the connection's writes. If the reply was
 * omitted for its size, reads the key again and accepts the value only if it has not changed since.
 */
export async function getAmongWrites({ shared: { store }, resp3 }: Session, words: Words): Promise<Reply> {
  const result = await store.run({ commands: [words], keys: FIRST(words), resp3 }).catch((error) => {
    if (!EraftError.is(error) || error.outcome !== 'unknown') throw error;
  });
  if (result?.isLeftOut === false) return result.replies().join('');
  const entry = result && (await store.getEntry(wordAt(words, 1)));
  if (result !== undefined && entry !== undefined && entry.revision < result.revision)
    return valueReply(entry.value, resp3);
  return refuse('TRYAGAIN the value could not be read in order with the pipelined writes of this connection');
}

function set(session: Session, words: Words): Answer {
  const [key, value] = [wordAt(words, 1), wordAt(words, 2)];
  const isPlain = words.length === 3 && isPossibleKey(key) && value.length <= LIMITS.valueBytesMax;
  return isPlain ? session.shared.store.put(key, value).then(() => OK) : session.log({ words, keys: [key] });
}

const hasCode = (error: unknown, ...codes: EraftError['code'][]): boolean =>
  EraftError.is(error) && codes.includes(error.code);

/** Reads the keys atomically if they fit into one request and response, and splits them in halves otherwise. */
async function readEach(session: Session, keys: Words, found: (key: Buffer, value: Uint8Array) => void): Promise<void> {
  const read = async (some: Words): Promise<void> => {
    try {
      const entries = await session.shared.store.getMany(some);
      for (const [i, entry] of entries.entries()) if (entry !== undefined) found(wordAt(some, i), entry.value);
    } catch (error) {
      if (
        some.length === 1 ||
        session.line.isClosed ||
        !hasCode(error, 'ERAFT_BATCH_TOO_LARGE', 'ERAFT_FRAME_TOO_LARGE')
      )
        throw error;
      await read(some.slice(0, some.length >> 1));
      await read(some.slice(some.length >> 1));
    }
  };
  await read(keys.filter(isPossibleKey));
}

/**
 * Runs `build` for a reply that needs many reads. Each value passed to `encodeValue` counts against the connection's
 * memory and REPLY_BYTES_MAX until `build` ends.
 */
export async function gathering(
  { line }: Session,
  gather: (keep: (bytes: Uint8Array) => Reply) => Promise<Reply>,
): Promise<Reply> {
  let [held, isOver] = [0, false];
  try {
    return await gather((bytes) => {
      if (held > REPLY_BYTES_MAX || line.isClosed || isOver)
        refuse(`ERR the reply would exceed ${REPLY_BYTES_MAX} bytes; request fewer keys`);
      const reply = bulk(textOf(bytes));
      held += reply.length;
      line.hold(reply.length);
      return reply;
    });
  } finally {
    isOver = true;
    line.hold(-held);
  }
}

function getMany(session: Session, words: Words): Promise<Reply> {
  return gathering(session, async (keep) => {
    const values = new Map<Buffer, Reply>();
    await readEach(session, ALL(words), (key, value) => values.set(key, keep(value)));
    return array(ALL(words).map((key) => values.get(key) ?? nil(session.resp3)));
  });
}

async function exists(session: Session, words: Words): Promise<Reply> {
  let count = 0;
  await readEach(session, ALL(words), () => count++);
  return integer(count);
}

/**
 * Implements DEL. It is atomic unless the keys exceed the size of a cross-shard transaction, in which case they are
 * deleted in chunks.
 */
async function remove(session: Session, words: Words): Promise<Reply> {
  const pieces: Buffer[][] = [];
  let room = 0;
  for (const key of ALL(words)) {
    if (room <= 0) {
      pieces.push([]);
      room = DELETION_BYTES_MAX;
    }
    pieces.at(-1)?.push(key);
    room -= Math.max(key.length, 50);
  }
  const parts = pieces.map((keys) => session.log({ words: [wordAt(words, 0), ...keys], keys }));
  let count = 0;
  for (const part of await Promise.allSettled(parts)) {
    if (part.status === 'fulfilled') count += integerIn(part.value);
    else if (parts.length === 1) throw part.reason;
    else refuse(`UNCERTAIN some of the keys may have been deleted before this error: ${part.reason.message}`);
  }
  return integer(count);
}

export const DATA: Commands = {
  get: GET,
  strlen: readsOne((value) => integer(value?.length ?? 0)),
  type: readsOne((value) => (value === undefined ? '+none\r\n' : '+string\r\n')),
  mget: reads(-2, getMany),
  exists: reads(-2, exists),
  touch: reads(-2, exists),
  getrange: asks(4),
  substr: asks(4),
  ttl: asks(2),
  pttl: asks(2),
  expiretime: asks(2),
  pexpiretime: asks(2),
  set: { ...writes(-3), run: set },
  setnx: writes(3),
  setex: writes(4),
  psetex: writes(4),
  getset: writes(3),
  getdel: writes(2),
  getex: writes(-2),
  mset: writes(-3, PAIRS),
  msetnx: writes(-3, PAIRS),
  append: writes(3),
  setrange: writes(4),
  incr: writes(2),
  decr: writes(2),
  incrby: writes(3),
  decrby: writes(3),
  incrbyfloat: writes(3),
  del: { ...writes(-2, ALL), run: remove },
  unlink: { ...writes(-2, ALL), run: remove },
  delex: writes(-2),
  rename: writes(3, TWO),
  renamenx: writes(3, TWO),
  copy: writes(-3, TWO),
  expire: writes(-3),
  pexpire: writes(-3),
  expireat: writes(-3),
  pexpireat: writes(-3),
  persist: writes(2),
};
