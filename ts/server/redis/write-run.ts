// Sends consecutive small commands of one connection and shard through the log, as one request to the state machine. The
// user's client of the store combines the requests of all connections into one batch per turn and shard.
//
// Each command keeps its own reply and its own errors, as in MULTI. Only a limit of the whole request would fail them
// together, so only commands with little work and a bounded reply have the flag `combinable`.
import { KiB, LIMITS } from '../../base/limits.js';
import { storedKey } from '../../proto/redis-databases.js';
import { argAt, type RedisCommand } from './command.js';
import type { CommandRun, RunOutput } from './command-run.js';
import { selectCommand } from './databases.js';
import { errorReply, lowerCaseArg, OK, type Reply } from './replies.js';
import { RequestQueue } from './request-queue.js';
import type { Session } from './session.js';

const COMMANDS_MAX = 16;
const WORDS_MAX = 8;
const COMMAND_BYTES_MAX = 2 * KiB;
/** The most commands whose reply can be a value of the maximum size. */
const VALUE_REPLIES_MAX = Math.floor(LIMITS.redisBytesMax / LIMITS.valueBytesMax) - 1;

const isTtlOption = (word: Buffer | undefined): boolean => /^[ep]x(at)?$/.test(lowerCaseArg(word));

/** Returns the size class of the first queued command's reply, or undefined if it cannot be combined with others. */
export function combinedReplyOf(queue: RequestQueue): RedisCommand['combinable'] {
  const wordCount = queue.wordCount();
  if (!queue.isPlain() || wordCount > WORDS_MAX || queue.wordBytes() > COMMAND_BYTES_MAX) return undefined;
  const { name, combinable, arity } = queue.command() as RedisCommand;
  // With any other option, SET reads the old value.
  if (name === 'set') return wordCount === 3 || (wordCount === 5 && isTtlOption(queue.args()[3])) ? 'short' : 'value';
  // A further argument of a pop is its count.
  return combinable === 'value' && wordCount > Math.abs(arity) ? undefined : combinable;
}

export class WriteRun implements CommandRun {
  readonly #session: Session;
  readonly #requests = new RequestQueue();
  readonly #keys: Buffer[] = [];
  #valueReplies = 0;

  constructor(session: Session) {
    this.#session = session;
  }

  accepts(queue: RequestQueue): boolean {
    const reply = combinedReplyOf(queue);
    if (reply === undefined || this.#requests.length === COMMANDS_MAX) return false;
    if (reply === 'value' && this.#valueReplies === VALUE_REPLIES_MAX) return false;
    const { store, database } = this.#session;
    return (
      store.knowsOnlyOneShard || store.groupOf(storedKey(database, queue.key())) === store.groupOf(argAt(this.#keys, 0))
    );
  }

  add(queue: RequestQueue): void {
    if (combinedReplyOf(queue) === 'value') this.#valueReplies++;
    this.#keys.push(storedKey(this.#session.database, queue.key()));
    this.#requests.pushFirstOf(queue);
  }

  start(output: RunOutput): void {
    const { database, resp3 } = this.#session;
    const commands = database === 0 ? [] : [selectCommand(database)];
    const request = { commands, plainCommands: this.#requests, keys: this.#keys, resp3 };
    this.#session
      .runRequest(request, (result) => result.replies(), /* returnsValues */ this.#valueReplies > 0)
      .then(
        (replies) => this.#finish(replies, output),
        (error) => {
          const reply = errorReply(error);
          if (reply === undefined) output.fail(error);
          else this.#finish(Array(this.#requests.length).fill(reply), output);
        },
      );
  }

  /** Leaves out the reply of the SELECT. */
  #finish(replies: readonly Reply[], output: RunOutput): void {
    let text = '';
    for (let i = replies.length - this.#requests.length; i < replies.length; i++) {
      if (replies[i]?.[0] === '-') output.countErrors(1);
      text += replies[i];
    }
    output.finish(text);
  }
}

/** Returns true if the first queued command is a SET that a put can replace. A put has no result to store and decode. */
export function isPut(queue: RequestQueue): boolean {
  const isSet = queue.command()?.name === 'set' && queue.wordCount() === 3;
  return isSet && queue.isPlain() && queue.wordBytes() <= LIMITS.valueBytesMax;
}

export function put({ store, database }: Session, queue: RequestQueue): Promise<Reply> {
  const args = queue.args();
  return store.put(storedKey(database, argAt(args, 1)), argAt(args, 2)).then(() => OK);
}
