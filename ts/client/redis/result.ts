// The result of a Redis request, as the state machine reports it (proto/command.fbs). Replies are RESP-encoded, and
// held in Latin-1 strings with one character per byte.
import { COMMAND_STATUS } from '../../proto/result-batch.js';
import { assertCommandOk, type ResultDecoder } from '../writes/call.js';

/**
 * An error that is sent to the client as is. Its message starts with an upper-case code, such as ERR, that clients
 * match on.
 */
export class RedisError extends Error {
  readonly code = this.message.split(' ', 1)[0];
}

/** Returns the error that a RESP reply holds, if it is one. */
export function errorOfReply(reply: string): RedisError | undefined {
  return reply.startsWith('-') ? new RedisError(reply.slice(1, -2)) : undefined;
}

export function throwRedisError(message: string): never {
  throw new RedisError(message);
}

const RESULT_STATUS = { done: 0, watchedKeyChanged: 1, rolledBack: 2 } as const;
/** Added to the status of a request that has run FLUSHDB or FLUSHALL. */
const STATUS_FLUSHED = 4;
/** The statuses that stand for `COMMAND_STATUS.retryLater`. They are not part of the protocol. */
const [STATUS_POSTPONED, STATUS_SCRIPT_MISSING] = [256, 257];

export class RedisResult {
  readonly revision: number;
  /** The cost of the state machine's work, in the unit of its cost budget. */
  readonly work: number;
  readonly hasFlushed: boolean;
  readonly #status: number;
  readonly #value: string;

  constructor(revision: number, work: number, status: number, value = '') {
    this.work = work;
    this.revision = revision;
    this.hasFlushed = (status & STATUS_FLUSHED) !== 0;
    this.#status = status & ~STATUS_FLUSHED;
    this.#value = value;
  }

  get hasWatchedKeyChanged(): boolean {
    return this.#status === RESULT_STATUS.watchedKeyChanged;
  }

  /** True if nothing was changed, and the request must be submitted again (sequence.ts). */
  get isPostponed(): boolean {
    return this.#status >= STATUS_POSTPONED;
  }

  get isScriptMissing(): boolean {
    return this.#status === STATUS_SCRIPT_MISSING;
  }

  /** Set if nothing was changed because the request lacked keys or pages of other shards (discovery.ts). */
  get report(): string | undefined {
    const hasReport = this.isPostponed && this.#value !== '';
    return hasReport ? this.#value : undefined;
  }

  /** Returns one reply per command. @throws RedisError if the request was rolled back. */
  replies(): string[] {
    const list = this.#value;
    if (this.#status === RESULT_STATUS.rolledBack) throwRedisError(list || 'ERR nothing was changed');
    const replies: string[] = [];
    for (let offset = 0; offset < list.length; ) {
      // The length is a u32, whose last byte is always zero.
      const length = list.charCodeAt(offset) | (list.charCodeAt(offset + 1) << 8) | (list.charCodeAt(offset + 2) << 16);
      offset += 4 + length;
      replies.push(list.slice(offset - length, offset));
    }
    return replies;
  }
}

/** The result of a request that was not sent, because an earlier one was postponed. */
export const POSTPONED = new RedisResult(/* revision */ 0, /* work */ 0, STATUS_POSTPONED);

export const RESULT_DECODER: ResultDecoder = {
  // The commands' replies are needed too.
  returnsOnlyRevision: false,
  decode(_call, result, revision) {
    // The cost of the execution. A negative value means that the shard has not stored a script that the request calls.
    const work = result.number;
    if (result.commandStatus === COMMAND_STATUS.retryLater)
      return new RedisResult(
        revision,
        Math.abs(work),
        work < 0 ? STATUS_SCRIPT_MISSING : STATUS_POSTPONED,
        result.latin1Value(),
      );
    assertCommandOk(result, 'the command');
    // `revision` is the revision of this write. The `result.revision` field is reused to carry a RESULT_STATUS.
    return new RedisResult(revision, work, result.revision, result.latin1Value());
  },
};
