// The blocking commands, such as BLPOP and XREAD: which keys each of them waits for, and for how long.
// blocked-client.ts does the waiting. In MULTI and in scripts these commands do not block, and this file is not used.
import { fromLatin1 } from '../../base/bytes.js';
import { REDIS_COMMANDS, type RedisCommandSpec } from '../proto/commands.js';
import { storedKey } from '../proto/databases.js';
import { streamReadLayout } from '../proto/keys.js';
import { BlockedClient, type Wait } from './blocked-client.js';
import { argAt, type Handler, type Handlers } from './command.js';
import { permissionsOf, toReplicatedCommand } from './command-table.js';
import type { RedisContext } from './context.js';
import { ReadRun } from './read-run.js';
import { errorOfReply, lowerCaseArg, type Reply, toByteString } from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';
import { WaitQueues } from './wait-queues.js';

const XLASTID = fromLatin1('xlastid');
/**
 * The readers of a consumer group share a wait queue, so that a new entry wakes only one of them. If the group's name
 * is longer than this, each reader has its own queue instead.
 */
const GROUP_NAME_BYTES_MAX = 1_024;

/** Returns undefined if the command does not block with these arguments. */
type WaitOf = (args: Args, session: Session) => Wait | undefined;

/** Returns undefined for zero, which waits indefinitely. The state machine rejects an invalid timeout. */
function timeoutMsOf(arg: Buffer | undefined, unitMs: number): number | undefined {
  return unitMs * Number(toByteString(arg)) || undefined;
}

function popWait(type: Wait['type'], keys: Args, seconds: Buffer | undefined, argsFor: Wait['argsFor']): Wait {
  return { keys, type, timeoutMs: timeoutMsOf(seconds, 1000), queueName: type, needsKey: false, argsFor };
}

/** `BLPOP key… timeout` */
function pop(type: Wait['type']): WaitOf {
  return (args) =>
    popWait(type, args.slice(1, -1), args.at(-1), (keys) => [argAt(args, 0), ...keys, ...args.slice(-1)]);
}

/** `BLMPOP timeout numkeys key… option…` */
function multiPop(type: Wait['type']): WaitOf {
  return (args) => {
    const allKeys = REDIS_COMMANDS.blmpop.keys(args);
    const head = args.slice(0, 2);
    const options = args.slice(3 + allKeys.length);
    return popWait(type, allKeys, args[1], (keys) => [...head, fromLatin1(String(keys.length)), ...keys, ...options]);
  };
}

/** `BLMOVE source destination … timeout` */
const move: WaitOf = (args) => popWait('list', args.slice(1, 2), args.at(-1), () => args);

/** `XREAD option… STREAMS key… id…` */
const streamRead: WaitOf = (args, session) => {
  const { timeoutIndex, groupIndex, keysIndex, idsIndex } = streamReadLayout(args);
  if (timeoutIndex === undefined) return undefined;
  const allKeys = args.slice(keysIndex, idsIndex);
  const group = groupIndex === undefined ? undefined : args[groupIndex];
  const sharesQueue = group !== undefined && group.length <= GROUP_NAME_BYTES_MAX;
  const idOf = (key: Buffer): Buffer => argAt(args, idsIndex + allKeys.indexOf(key));
  return {
    keys: allKeys,
    type: 'stream',
    timeoutMs: timeoutMsOf(args[timeoutIndex], 1),
    queueName: sharesQueue ? `group ${toByteString(group)}` : `client ${session.id}`,
    needsKey: group !== undefined,
    argsFor: (keys) => [...args.slice(0, keysIndex), ...keys, ...keys.map(idOf)],
  };
};

/** Replaces each ID `$` of an XREAD with the stream's last ID, so that all attempts read from the same position. */
async function resolveLastIds(session: Session, args: Buffer[]): Promise<void> {
  const { keysIndex, idsIndex } = streamReadLayout(args);
  const streamCount = idsIndex - keysIndex;
  const indexes = [...args.keys()].filter((index) => index >= idsIndex && lowerCaseArg(args[index]) === '$');
  // The state machine rejects a command whose keys and IDs differ in number.
  if (indexes.length === 0 || idsIndex + streamCount !== args.length) return;
  const keys = indexes.map((index) => storedKey(session.database, argAt(args, index - streamCount)));
  const commands = keys.map((key) => [XLASTID, key]);
  const replies = (await session.runInStateMachine({ commands, keys, resp3: false })).replies();
  for (const [i, index] of indexes.entries()) {
    const reply = replies[i] ?? '';
    const error = errorOfReply(reply);
    if (error !== undefined) throw error;
    // The second line of a bulk string is its text.
    args[index] = fromLatin1(reply.split('\r\n')[1] ?? '');
  }
}

export function blockingCommands(context: RedisContext) {
  const queues = new WaitQueues((key, signal) => context.store.watchKey(key, signal), context);
  /** @param prepare - May change the arguments before the first attempt. */
  const blocking = (spec: RedisCommandSpec, waitOf: WaitOf, prepare?: typeof resolveLastIds): Handler => ({
    ordering: 'exclusive',
    run(session, received) {
      const { database, caller, store } = session;
      const args = [...received];
      const withdrawal = store.createWithdrawal();
      const attempt = (words: Args): Promise<Reply> =>
        spec.isReadOnly
          ? ReadRun.readOne(session, toReplicatedCommand(spec, session, words, database))
          : session
              .runReplicated(toReplicatedCommand(spec, session, words, database), withdrawal)
              .finally(() => withdrawal.onFinished());
      const wait = waitOf(args, session);
      if (wait === undefined) return attempt(args);
      const firstAttempt = () => prepare?.(session, args).then(() => attempt(args)) ?? attempt(args);
      return new BlockedClient(session, wait, queues, withdrawal, context).run(firstAttempt, (words) => {
        // The rights may have changed during the wait. Each attempt also counts towards the user's quota.
        const bytes = words.reduce((sum, word) => sum + word.length, 0);
        const rejection = caller?.authorize(() => permissionsOf(spec, words, database), undefined, bytes);
        return rejection === undefined ? attempt(words) : Promise.reject(rejection);
      });
    },
  });
  return {
    blpop: blocking(REDIS_COMMANDS.blpop, pop('list')),
    brpop: blocking(REDIS_COMMANDS.brpop, pop('list')),
    blmpop: blocking(REDIS_COMMANDS.blmpop, multiPop('list')),
    blmove: blocking(REDIS_COMMANDS.blmove, move),
    brpoplpush: blocking(REDIS_COMMANDS.brpoplpush, move),
    bzpopmin: blocking(REDIS_COMMANDS.bzpopmin, pop('zset')),
    bzpopmax: blocking(REDIS_COMMANDS.bzpopmax, pop('zset')),
    bzmpop: blocking(REDIS_COMMANDS.bzmpop, multiPop('zset')),
    xread: blocking(REDIS_COMMANDS.xread, streamRead, resolveLastIds),
    xreadgroup: blocking(REDIS_COMMANDS.xreadgroup, streamRead),
  } satisfies Handlers;
}
