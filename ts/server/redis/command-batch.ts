// Consecutive commands of one pipeline that run as a unit, and share one place in the order of the replies. Starting and
// completing a small command by itself costs several times more than executing it.
import type { RedisCommand } from './command.js';
import type { Reply, ReplyOrPromise } from './replies.js';
import type { Args } from './request-reader.js';

export interface CommandBatch {
  /** Returns true if the command may join. It need not be valid. */
  accepts(command: RedisCommand, args: Args): boolean;
  /** Adds a command that is valid and authorized. @throws RedisError, which concerns only that command. */
  add(command: RedisCommand, args: Args): void;
  /** Returns the replies that it has not passed to `output`. If it fails, the connection closes. */
  run(output: BatchOutput): ReplyOrPromise;
}

/** The connection, as a running batch sees it. */
export interface BatchOutput {
  /** Sends replies, or a part of one, while the batch goes on. */
  send(text: Reply): void;
  countErrors(count: number): void;
  /**
   * Resolves when the batch may produce more: the client has read enough, and it is its user's turn. Resolves with false
   * once the connection has closed.
   *
   * @param stallMs - The connection is closed if the client takes longer than this to read. Default: no limit.
   */
  whenReady(stallMs?: number): Promise<boolean>;
}
