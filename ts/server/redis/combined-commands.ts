// Combines consecutive small commands of one pipeline into one request to the state machine, through the log.
//
// Each command keeps its own reply and its own errors, as in MULTI. Only a limit of the whole request would fail them
// together, so only commands with little work and a bounded reply have the flag `combinable`.
import { LIMITS } from '../../base/limits.js';
import { storedKey } from '../../proto/redis-databases.js';
import { argAt, type RedisCommand } from './command.js';
import type { BatchOutput, CommandBatch } from './command-batch.js';
import { selectCommand } from './databases.js';
import { errorReplyOrThrow, type Reply, type ReplyOrPromise } from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';
import { isValidKey } from './store.js';

const COMMANDS_MAX = 16;
const ARGS_MAX = 8;
const ARG_BYTES_MAX = 1_024;
/** The most commands whose reply can be a value of the maximum size. */
const VALUE_REPLIES_MAX = Math.floor(LIMITS.redisBytesMax / LIMITS.valueBytesMax) - 1;

const isShort = (arg: Buffer): boolean => arg.length <= ARG_BYTES_MAX;

export function isCombinable({ combinable, arity }: RedisCommand, args: Args): boolean {
  // A further argument of a pop is its count.
  const argsMax = combinable === 'value' ? Math.abs(arity) : ARGS_MAX;
  return combinable !== undefined && args.length <= argsMax && isValidKey(argAt(args, 1)) && args.every(isShort);
}

export class CombinedCommands implements CommandBatch {
  readonly #session: Session;
  /** SELECT, HELLO and AUTH end a batch, so its commands share a database, a protocol and a user. */
  readonly #commands: Args[] = [];
  readonly #keys: Buffer[] = [];
  /** The Raft group that has all keys. */
  #group: number | undefined;
  #valueReplies = 0;

  constructor(session: Session) {
    this.#session = session;
  }

  accepts(command: RedisCommand, args: Args): boolean {
    const { store, database } = this.#session;
    return (
      this.#commands.length < COMMANDS_MAX &&
      (command.combinable !== 'value' || this.#valueReplies < VALUE_REPLIES_MAX) &&
      isCombinable(command, args) &&
      store.groupOf(storedKey(database, argAt(args, 1))) === this.#group
    );
  }

  add(command: RedisCommand, args: Args): void {
    const key = storedKey(this.#session.database, argAt(args, 1));
    this.#group ??= this.#session.store.groupOf(key);
    if (command.combinable === 'value') this.#valueReplies++;
    this.#keys.push(key);
    this.#commands.push(args);
  }

  run(output: BatchOutput): ReplyOrPromise {
    const { database, resp3 } = this.#session;
    const keys = this.#keys;
    const commands = database === 0 ? this.#commands : [selectCommand(database), ...this.#commands];
    const joinReplies = (replies: readonly Reply[]): Reply => {
      let text = '';
      for (let i = replies.length - keys.length; i < replies.length; i++) {
        if (replies[i]?.[0] === '-') output.countErrors(1);
        text += replies[i];
      }
      return text;
    };
    return this.#session
      .runRequest({ commands, keys, resp3 }, (result) => joinReplies(result.replies()))
      .catch((error) => joinReplies(Array(keys.length).fill(errorReplyOrThrow(error))));
  }
}
