// Looks up the command of a request, checks that the client may run it, and executes it.
import { EraftError } from '../base/errors.js';
import { type Command, type Lane, wordAt } from './command.js';
import { DATA, GET, getAmongWrites } from './data.js';
import { GREETINGS, NO_AUTH } from './greetings.js';
import { LISTINGS } from './listing.js';
import { PUBSUB } from './pubsub.js';
import { type Answer, nameOf, OK, refuse, settled, textOf, wrongArity } from './replies.js';
import { REQUEST_BYTES_MAX, type Words } from './request-reader.js';
import { SCRIPTS } from './scripts.js';
import { SENTINEL } from './sentinel.js';
import type { Session } from './session.js';
import { TRANSACTIONS } from './transaction.js';

export const COMMANDS: ReadonlyMap<string, Command> = new Map(
  [DATA, LISTINGS, TRANSACTIONS, SCRIPTS, PUBSUB, GREETINGS, SENTINEL].flatMap((commands) => Object.entries(commands)),
);
const WITH_SUBCOMMANDS = new Set([...COMMANDS.keys()].flatMap((name) => name.split('|').slice(0, -1)));
const BEFORE_AUTH = new Set(['auth', 'hello', 'quit', 'reset']);
/** Quotas never reject these commands, because client and server must agree on whether a transaction is open. */
const FREE = new Set([...BEFORE_AUTH, 'multi', 'exec', 'discard']);
const NO_NEEDS = (): [] => [];
const OF_LISTENERS = new Set(['subscribe', 'psubscribe', 'unsubscribe', 'punsubscribe', 'ping', 'quit', 'reset']);

export interface Call {
  readonly name: string;
  /** Undefined if the command is unknown. */
  readonly command: Command | undefined;
  readonly words: Words;
}

export function callOf(words: Words): Call {
  const first = nameOf(words[0]);
  const name = WITH_SUBCOMMANDS.has(first) ? `${first}|${nameOf(words[1])}` : first;
  return { name, command: first.includes('|') ? undefined : COMMANDS.get(name), words };
}

/**
 * Returns the ordering class in which a command runs, or undefined if it does not use the store now.
 *
 * @param isBetweenWrites - True if writes are in flight and more are queued. A GET then runs as a write, because as a
 *   read it would stall the pipeline for two round trips.
 */
export function laneOf({ transaction, shared }: Session, { command }: Call, isAmongWrites: boolean): Lane | undefined {
  if (command?.lane === undefined || (transaction.isOpen && command.inMulti !== 'runs')) return undefined;
  if (transaction.isWatching || transaction.isMixed) return 'alone';
  if (command.mayRunAgain && shared.store.hasMissedKeys) return 'alone';
  if (command === GET && isAmongWrites) return 'write';
  // A message must follow the writes that it may announce. With a single shard, the log already guarantees that order.
  if (command.lane === 'publish' && shared.store.parts.shardMap.onlyShard !== undefined) return 'write';
  return command.lane;
}

/** Validates and executes a command, and audits it if required. @throws RedisError, EraftError */
export function answer(session: Session, call: Call, lane: Lane | undefined): Answer {
  const { transaction } = session;
  const { name, words } = call;
  let command: Command;
  try {
    command = admitted(session, call);
  } catch (error) {
    transaction.fail();
    // a pipelined EXEC may follow, and must not run unguarded
    if (name === 'watch' && EraftError.is(error)) transaction.spoil();
    throw error;
  }
  if (command.isAct !== true) return perform(session, command, words, lane);
  const tell = session.caller?.beginAudit({ action: `redis.${name.replace('|', '.')}` });
  return settled(() => perform(session, command, words, lane)).then((reply) => {
    tell?.(/^(?:-|\+(?=QUEUED))(\w+)/.exec(reply)?.[1] ?? 'ok');
    return reply;
  });
}

function perform(session: Session, command: Command, words: Words, lane: Lane | undefined): Answer {
  const { transaction } = session;
  if (transaction.isOpen && command.inMulti !== 'runs') return transaction.add(command, words);
  if (command === GET && lane === 'write') return getAmongWrites(session, words);
  const { run, logged } = command;
  if (logged !== undefined && (run === undefined || transaction.isWatching)) {
    const request = logged(session, words);
    if (run === undefined || transaction.watchedAmong(request.keys)?.length) return session.log(request);
  }
  return run?.(session, words) ?? OK;
}

function admitted(session: Session, { name, command, words }: Call): Command {
  if (command === undefined) return unknown(words);
  const { arity, needs = NO_NEEDS } = command;
  if (arity < 0 ? words.length < -arity : words.length !== arity) wrongArity(name);
  if (session.caller === undefined && !BEFORE_AUTH.has(name)) refuse(NO_AUTH);
  const bytes = words.reduce((sum, word) => sum + word.length, 0);
  const refusal = FREE.has(name) ? undefined : session.caller?.authorize(needs, words, bytes);
  if (refusal !== undefined) throw refusal;
  if (session.onlyListens && !OF_LISTENERS.has(name))
    refuse(
      `ERR Can't execute '${name}': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context`,
    );
  if (command.inMulti === 'refused' && session.transaction.isOpen)
    refuse('ERR Command not allowed inside a transaction');
  return command;
}

function unknown(words: Words): never {
  if (words.length === 0) refuse(`ERR request exceeds maximum allowed size (${REQUEST_BYTES_MAX} bytes)`);
  const quoted = (word: Buffer): string => `'${textOf(word.subarray(0, 128))}'`;
  const first = nameOf(words[0]);
  if (WITH_SUBCOMMANDS.has(first))
    return words.length === 1
      ? wrongArity(first)
      : refuse(`ERR unknown subcommand ${quoted(wordAt(words, 1))}. See docs/redis.md.`);
  const args = words.slice(1, 8).map((word) => `${quoted(word)} `);
  return refuse(`ERR unknown command ${quoted(wordAt(words, 0))}, with args beginning with: ${args.join('')}`);
}
