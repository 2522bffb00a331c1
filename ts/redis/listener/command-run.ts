// The interface between a connection and its runs of commands. A run has one place in the order of the replies. Runs
// exist because starting and completing a small command by itself costs several times more than executing it.
import type { Reply } from './replies.js';
import type { RequestQueue } from './request-queue.js';

/** A run has one ordering class. SELECT, HELLO and AUTH end it, so it also has one database, protocol and user. */
export interface CommandRun {
  /** The unanswered commands. */
  readonly requests: RequestQueue;
  /** Returns true if the first command of `queue` may be added. The command is not validated yet. */
  accepts(queue: RequestQueue): boolean;
  /**
   * Prepares the first command of `queue`, once it is valid and authorized. Returns the number of commands that must
   * now be moved from `queue` to `requests`.
   *
   * @param withSimilar - Allows including the similar commands behind the first (`RequestQueue.countSimilar`).
   * @throws RedisError, which fails only the first command, and not the run.
   */
  prepare(queue: RequestQueue, withSimilar: boolean): number;
  /** Leads to one call of `output.finish` or `output.fail`, unless it throws. */
  start(output: RunOutput): void;
}

/** The connection, as a started run sees it. */
export interface RunOutput {
  /** Sends the remaining replies. */
  finish(text: Reply): void;
  /** Closes the connection, because of an error that has no reply. */
  fail(error: unknown): void;
  /** Sends replies, or a part of one, while the run goes on. */
  send(text: Reply): void;
  countErrors(count: number): void;
  /**
   * Resolves when the run may produce more: the client has read enough, and it is its user's turn. Resolves with false
   * once the connection has closed.
   *
   * @param stallMs - The connection is closed if the client takes longer than this to read. Default: no limit.
   */
  whenReady(stallMs?: number): Promise<boolean>;
}
