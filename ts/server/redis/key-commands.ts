// Commands on individual keys. Most go through the Raft log to the command interpreter in native/redis/src, and
// are defined by the table in ts/proto/redis-commands.ts. Simple reads and a plain SET bypass the interpreter and use
// eraft's own client API.
import { LIMITS, MiB } from '../../base/limits.js';
import type { CollectionType } from '../../client/key-value.js';
import { REDIS_COMMANDS } from '../../proto/redis-commands.js';
import { argAt, type Command, type Commands } from './command.js';
import { storedKey } from './databases.js';
import { LOG_COMMANDS, logCommand } from './log-command.js';
import {
  array,
  bulk,
  integer,
  integerOfReply,
  nil,
  OK,
  type Reply,
  type ReplyOrPromise,
  throwRedisError,
  toByteString,
} from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';
import { isValidKey, type RedisStore } from './store.js';

/** The size limit of replies such as those of MGET and KEYS. */
export const REPLY_BYTES_MAX = 64 * MiB;

/**
 * The limit on the key bytes that one DEL deletes atomically. `del` counts each key as at least 50 bytes, so this also
 * limits the number of keys.
 */
const DELETION_BYTES_MAX = 750_000;

const WRONG_TYPE: Reply = '-WRONGTYPE Operation against a key holding the wrong kind of value\r\n';

const firstArg = (args: Args): Args => args.slice(1, 2);
const allArgs = (args: Args): Args => args.slice(1);

/**
 * Passes stored keys (see databases.ts) to `run` and `runAsWrite`, which can then ignore the selected database. The keys
 * are the arguments from 1 to `lastKeyIndex`.
 */
function onStoredKeys(command: Command, lastKeyIndex = Number.POSITIVE_INFINITY): Command {
  const translate = ({ database }: Session, args: Args): Args =>
    database === 0 ? args : args.map((arg, i) => (i >= 1 && i <= lastKeyIndex ? storedKey(database, arg) : arg));
  const { run, runAsWrite } = command;
  return {
    ...command,
    ...(run && { run: (session, args) => run(session, translate(session, args)) }),
    ...(runAsWrite && { runAsWrite: (session, args) => runAsWrite(session, translate(session, args)) }),
  };
}

/**
 * Defines a read that this node serves with `run`. It goes through the Raft log only inside MULTI, or if one of its
 * keys is under WATCH.
 */
function readCommand(arity: number, run: (session: Session, args: Args) => ReplyOrPromise): Command {
  return { ...logCommand(REDIS_COMMANDS.mget), arity, isLogRead: false, ordering: 'read', run };
}

function singleKeyReadCommand(
  reply: (value: Uint8Array | undefined, resp3: boolean) => Reply,
  collectionReply = (_: CollectionType): Reply => WRONG_TYPE,
): Command {
  return readCommand(2, ({ reads, resp3, caller }, args) => {
    const key = argAt(args, 1);
    if (!isValidKey(key)) return reply(undefined, resp3);
    let found: Uint8Array | undefined;
    let foundType: CollectionType | undefined;
    const onValue = (_: Buffer, value: Uint8Array, collection: CollectionType | undefined): void => {
      foundType = collection;
      found = value;
      // STRLEN and TYPE read a whole value, which the size of their reply does not show.
      if (reply !== valueReply) caller?.chargeWork(value.length);
    };
    return reads.read([key], onValue).then(() => (foundType ? collectionReply(foundType) : reply(found, resp3)));
  });
}

const valueReply = (value: Uint8Array | undefined, resp3: boolean): Reply =>
  value === undefined ? nil(resp3) : bulk(toByteString(value));

/** Sends a GET that is pipelined between writes through the Raft log, so that it keeps its position among them. */
function getThroughLog(session: Session, args: Args): Promise<Reply> {
  return session.runReplicated({ args, keys: firstArg(args) });
}

function set(store: RedisStore, session: Session, args: Args): ReplyOrPromise {
  const [key, value] = [argAt(args, 1), argAt(args, 2)];
  const isPlain = args.length === 3 && isValidKey(key) && value.length <= LIMITS.valueBytesMax;
  // A put would overtake an earlier request that the shard postpones.
  return isPlain && session.sequence.isIdle
    ? store.put(key, value).then(() => OK)
    : session.runReplicated({ args, keys: [key] });
}

/**
 * Runs `build` for a reply that needs many reads. Until `build` ends, each value passed to `encodeValue` counts against
 * REPLY_BYTES_MAX and against the connection's memory usage.
 */
export async function withReplyAccounting(
  { connection }: Session,
  build: (encodeValue: (bytes: Uint8Array) => Reply) => Promise<Reply>,
): Promise<Reply> {
  let [accountedBytes, isFinished] = [0, false];
  try {
    return await build((bytes) => {
      if (accountedBytes > REPLY_BYTES_MAX || connection.isClosed || isFinished)
        throwRedisError(`ERR the reply would exceed ${REPLY_BYTES_MAX} bytes; request fewer keys`);
      const reply = bulk(toByteString(bytes));
      accountedBytes += reply.length;
      connection.trackMemory(reply.length);
      return reply;
    });
  } finally {
    isFinished = true;
    connection.trackMemory(-accountedBytes);
  }
}

function mget(session: Session, args: Args): Promise<Reply> {
  return withReplyAccounting(session, async (encodeValue) => {
    const values = new Map<Buffer, Reply>();
    await session.reads.read(allArgs(args).filter(isValidKey), (key, value, collection) => {
      if (collection === undefined) values.set(key, encodeValue(value));
    });
    return array(allArgs(args).map((key) => values.get(key) ?? nil(session.resp3)));
  });
}

async function exists(session: Session, args: Args): Promise<Reply> {
  let count = 0;
  await session.reads.read(allArgs(args).filter(isValidKey), (_, value) => {
    session.caller?.chargeWork(value.length);
    count++;
  });
  return integer(count);
}

/** Implements DEL. It is atomic unless the keys exceed DELETION_BYTES_MAX, in which case they are deleted in chunks. */
async function del(session: Session, args: Args): Promise<Reply> {
  const chunks: Buffer[][] = [];
  let remainingBytes = 0;
  for (const key of allArgs(args)) {
    if (remainingBytes <= 0) {
      chunks.push([]);
      remainingBytes = DELETION_BYTES_MAX;
    }
    chunks.at(-1)?.push(key);
    remainingBytes -= Math.max(key.length, 50);
  }
  const deletions = chunks.map((keys) => session.runReplicated({ args: [argAt(args, 0), ...keys], keys }));
  let count = 0;
  for (const deletion of await Promise.allSettled(deletions)) {
    if (deletion.status === 'fulfilled') count += integerOfReply(deletion.value);
    else if (deletions.length === 1) throw deletion.reason;
    else
      throwRedisError(`UNCERTAIN some of the keys may have been deleted before this error: ${deletion.reason.message}`);
  }
  return integer(count);
}

const shortcuts = (store: RedisStore): Commands => ({
  get: { ...singleKeyReadCommand(valueReply), runAsWrite: getThroughLog },
  strlen: singleKeyReadCommand((value) => integer(value?.length ?? 0)),
  type: singleKeyReadCommand(
    (value) => (value === undefined ? '+none\r\n' : '+string\r\n'),
    (type) => `+${type}\r\n`,
  ),
  mget: readCommand(-2, mget),
  exists: readCommand(-2, exists),
  touch: readCommand(-2, exists),
  set: { ...logCommand(REDIS_COMMANDS.set), run: (session, args) => set(store, session, args) },
  del: { ...logCommand(REDIS_COMMANDS.del), run: del },
  unlink: { ...logCommand(REDIS_COMMANDS.unlink), run: del },
});

export function keyCommands(store: RedisStore): Commands {
  const commands = { ...LOG_COMMANDS };
  for (const [name, command] of Object.entries(shortcuts(store)))
    commands[name] = onStoredKeys(command, name === 'set' ? 1 : undefined);
  return commands;
}
