// The definition of a Redis command in the command table.
import { ALL_KEYS, type AclScope, type Permission } from '../kv/access/access.js';
import type { Answer, Reply } from './replies.js';
import type { Words } from './request-reader.js';
import type { Session } from './session.js';

/**
 * Commands of one connection run concurrently only if they have the same ordering class, and that class is not `alone`.
 */
export type Lane = 'read' | 'write' | 'publish' | 'subscribe' | 'alone';

/** A command in the form that the state machine executes. */
export interface Logged {
  readonly words: Words;
  readonly keys: Words;
  /** The key prefixes that a script may access. Scripts can use keys that they do not declare. */
  readonly fence?: AclScope | undefined;
  /** Transforms a successful reply on this node before it is sent. */
  readonly finish?: (reply: Reply) => Answer;
}

export interface Command {
  /** The number of arguments, including the command name. A negative arity gives the minimum, as in Redis. */
  readonly arity: number;
  /** Undefined if the command does not use the store and replies immediately. */
  readonly lane?: Lane;
  /**
   * True if the command is retried when it uses an undeclared key. Later commands must wait, or they would overtake the
   * retry.
   */
  readonly mayRunAgain?: boolean;
  readonly needs?: (words: Words) => readonly Permission[];
  /** True if the command is written to the audit log. */
  readonly isAct?: true;
  /** Builds the command for the state machine. If `run` is also defined, this form is used only inside MULTI. */
  readonly logged?: (session: Session, words: Words) => Logged;
  readonly run?: (session: Session, words: Words) => Answer;
  /** The behaviour between MULTI and EXEC. By default the command is queued. */
  readonly inMulti?: 'runs' | 'refused';
}

/** Maps lower-case command names to commands. A subcommand is named like `client|id`. */
export type Commands = Readonly<Record<string, Command>>;

export const READS_ALL = (): Permission[] => [{ right: 'read', keys: ALL_KEYS }];
export const WRITES_ALL = (): Permission[] => [{ right: 'write', keys: ALL_KEYS }];

export function wordAt(words: Words, at: number): Buffer {
  return words[at] ?? Buffer.alloc(0);
}

export function finished({ finish }: Logged, reply: Reply = ''): Answer {
  return finish === undefined || reply.startsWith('-') ? reply : finish(reply);
}
