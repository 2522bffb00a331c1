// The handlers of the commands on keys that need more than their row of proto/redis-commands.txt. Reads of strings can
// span shards, DEL may be divided, and MOVE and COPY can name a key in another database.
import { EraftError } from '../../base/errors.js';
import { keyPermission } from '../../kv/auth/access-control.js';
import { isValidKey } from '../client/request.js';
import { storedKey, storedKeys } from '../proto/databases.js';
import { argAt, type Handler, type Handlers } from './command.js';
import type { PipelinedReads } from './pipelined-reads.js';
import { array, integer, integerOfReply, lowerCaseArg, nil, type Reply } from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';

/** The key bytes after which a DEL is divided, so that each request fits into a write batch. */
const DELETION_BYTES_MAX = 750_000;
/** A shorter key counts as this long, which keeps the keys of a request below `DECLARED_KEYS_MAX`. */
const DELETED_KEY_BYTES_MIN = 50;

const WRONG_TYPE: Reply = '-WRONGTYPE Operation against a key holding the wrong kind of value\r\n';

const allKeys = ({ database }: Session, args: Args): Args => storedKeys(database, args.slice(1));

// Reads of strings in several shards.

async function get(session: Session, args: Args, reads: PipelinedReads): Promise<Reply> {
  const encodeValue = session.connection.replyMemory.createEncoder();
  let reply = nil(session.resp3);
  await reads.read(allKeys(session, args).filter(isValidKey), (_, { value, collection }) => {
    reply = collection === undefined ? encodeValue(value) : WRONG_TYPE;
  });
  return reply;
}

async function mget(session: Session, args: Args, reads: PipelinedReads): Promise<Reply> {
  const keys = allKeys(session, args);
  const encodeValue = session.connection.replyMemory.createEncoder();
  const values = new Map<Buffer, Reply>();
  await reads.read(keys.filter(isValidKey), (key, { value, collection }) => {
    if (collection === undefined) values.set(key, encodeValue(value));
  });
  return array(keys.map((key) => values.get(key) ?? nil(session.resp3)));
}

async function exists(session: Session, args: Args, reads: PipelinedReads): Promise<Reply> {
  let count = 0;
  await reads.read(allKeys(session, args).filter(isValidKey), (_, entry) => {
    // The value is not sent, so the quota would miss its size.
    session.caller?.chargeWork(entry.value.length);
    count++;
  });
  return integer(count);
}

// Writes.

/** Divides keys into chunks, each of which ends with the key that reaches DELETION_BYTES_MAX. */
function deletionChunks(keys: Args): Args[] {
  const chunks: Buffer[][] = [];
  let remainingBytes = 0;
  for (const key of keys) {
    if (remainingBytes <= 0) {
      chunks.push([]);
      remainingBytes = DELETION_BYTES_MAX;
    }
    chunks.at(-1)?.push(key);
    remainingBytes -= Math.max(key.length, DELETED_KEY_BYTES_MIN);
  }
  return chunks;
}

/** Implements DEL and UNLINK. Each chunk is deleted atomically. It names stored keys, and so needs no SELECT. */
async function del(session: Session, args: Args): Promise<Reply> {
  const chunks = deletionChunks(allKeys(session, args));
  const deletions = chunks.map((keys) => session.runReplicated({ args: [argAt(args, 0), ...keys], keys }));
  let count = 0;
  for (const deletion of await Promise.allSettled(deletions)) {
    if (deletion.status === 'fulfilled') count += integerOfReply(deletion.value);
    else if (deletions.length === 1) throw deletion.reason;
    else
      throw new EraftError('ERAFT_OUTCOME_UNKNOWN', 'only some of the keys may have been deleted', {
        cause: deletion.reason,
      });
  }
  return integer(count);
}

// Transfers between databases.

/** Returns the key that a command writes, and the index of its database unless that is the selected one. */
type TargetOf = (args: Args) => [key: Buffer, index: Buffer | undefined];

/** `MOVE key index` */
const moveTarget: TargetOf = (args) => [argAt(args, 1), args[2]];

/** `COPY from to [DB index] [REPLACE]`. If DB is repeated, the last one counts. */
const copyTarget: TargetOf = (args) => [
  argAt(args, 2),
  args.findLast((_, i) => i > 3 && lowerCaseArg(args[i - 1]) === 'db'),
];

/** Routes and authorizes a command by the stored key of its target. The state machine rejects an invalid index. */
function transfer(sourceRight: 'read' | 'write', targetOf: TargetOf): Handler {
  const keysOf = (args: Args, database: number): [source: Buffer, target: Buffer] => {
    const [target, index] = targetOf(args);
    const targetDatabase = index === undefined ? database : Number(lowerCaseArg(index));
    return [storedKey(database, argAt(args, 1)), storedKey(targetDatabase, target)];
  };
  return {
    permissions(args, database) {
      const [source, target] = keysOf(args, database);
      return [keyPermission(sourceRight, source), keyPermission('write', target)];
    },
    replicated: (_, args, database) => ({ args, database, keys: keysOf(args, database) }),
  };
}

export const KEY_COMMANDS = {
  get: { readAcrossShards: get },
  mget: { readAcrossShards: mget },
  exists: { readAcrossShards: exists },
  touch: { readAcrossShards: exists },
  ttl: { readsExpiry: true },
  pttl: { readsExpiry: true },
  expiretime: { readsExpiry: true },
  pexpiretime: { readsExpiry: true },
  del: { run: del },
  unlink: { run: del },
  move: transfer('write', moveTarget),
  copy: transfer('read', copyTarget),
} satisfies Handlers;
