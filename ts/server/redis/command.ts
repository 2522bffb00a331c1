// The definition of a Redis command in the command table.
import { type AclScope, ALL_KEYS, type Permission } from '../../kv/auth/access-control.js';
import type { Reply, ReplyOrPromise } from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';

/**
 * Determines which pipelined commands of one connection may run concurrently: only those of the same class. An
 * `exclusive` command never runs concurrently with another.
 */
export type OrderingClass = 'read' | 'write' | 'publish' | 'subscribe' | 'exclusive';

/** A command in the form that the state machine executes. */
export interface ReplicatedCommand {
  readonly args: Args;
  readonly keys: Args;
  /** The key prefixes that a script may access. Scripts can use keys that they do not declare. */
  readonly aclScope?: AclScope | undefined;
  /** Transforms a successful reply on this node before it is sent. */
  readonly postProcess?: (reply: Reply) => ReplyOrPromise;
}

export interface Command {
  /** The number of arguments, including the command name. A negative arity gives the minimum, as in Redis. */
  readonly arity: number;
  /** Undefined if the command does not use the store and replies immediately. */
  readonly ordering?: OrderingClass;
  /**
   * True if the command can run a script. A script is retried if it uses a key in another shard that it did not declare
   * in KEYS. Once that has happened on this node, such commands run as `exclusive`, so that later commands cannot
   * overtake a retry.
   */
  readonly mayRetry?: boolean;
  readonly permissions?: (args: Args) => readonly Permission[];
  /** True if the command is written to the audit log. */
  readonly isAudited?: true;
  /**
   * Builds the command that is sent through the Raft log to the state machine. If `run` is also defined, this form is
   * used only inside MULTI, or if the command names a key that is under WATCH.
   */
  readonly replicated?: (session: Session, args: Args) => ReplicatedCommand;
  /** Executes the command from this node, either directly or with calls to the store. */
  readonly run?: (session: Session, args: Args) => ReplyOrPromise;
  /** The behaviour between MULTI and EXEC: run at once, or fail. By default the command is queued. */
  readonly inMulti?: 'runs' | 'refused';
}

/** Maps lower-case command names to commands. A subcommand is named like `client|id`. */
export type Commands = Readonly<Record<string, Command>>;

export const requireReadAll = (): Permission[] => [{ right: 'read', keys: ALL_KEYS }];
export const requireWriteAll = (): Permission[] => [{ right: 'write', keys: ALL_KEYS }];

export function argAt(args: Args, index: number): Buffer {
  return args[index] ?? Buffer.alloc(0);
}

/** Applies the command's `postProcess` function, unless the reply is an error (which starts with `-`). */
export function postProcessReply({ postProcess }: ReplicatedCommand, reply: Reply = ''): ReplyOrPromise {
  return postProcess === undefined || reply.startsWith('-') ? reply : postProcess(reply);
}
