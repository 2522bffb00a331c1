// The definition of a Redis command in the command table.

import { ALL_KEYS } from '../../base/key-range.js';
import type { Permission } from '../../kv/auth/access-control.js';
import type { ReplicatedCommand } from './replicated-command.js';
import type { ReplyOrPromise } from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';

/**
 * Determines which pipelined commands of one connection may run concurrently: only those of the same class. An
 * `exclusive` command never runs concurrently with another. A number is the Raft group that has all declared keys.
 */
export type OrderingClass = 'read' | 'write' | 'publish' | 'subscribe' | 'exclusive' | number;

export interface RedisCommand {
  /** The number of arguments, including the command name. A negative arity gives the minimum, as in Redis. */
  readonly arity: number;
  /** Undefined if the command does not use the key-value store and replies immediately. */
  readonly ordering?: OrderingClass;
  /** True if the command only reads, but always goes through the Raft log and so has the ordering class `write`. */
  readonly isLogRead?: boolean;
  /**
   * True if the command can run a script. A script is retried if it uses a key that is in another shard and was not
   * declared in KEYS. After the first such retry on this node, a command with this flag overlaps only with those of
   * its own shard, which keeps them from overtaking a retry.
   */
  readonly mayRetry?: boolean;
  /** True if `run` may wait for a key. It sends `replicated` itself, and so is also used under WATCH. */
  readonly mayBlock?: true;
  /** True if the command may share a request with its neighbours in a pipeline (write-combiner.ts). */
  readonly isCombinable?: boolean;
  /** Returns the keys that the command names. Does not throw, even for invalid arguments. */
  readonly keys?: (args: Args) => Args;
  /** Returns the permissions that the user needs to run the command. */
  readonly permissions?: (args: Args, database: number) => readonly Permission[];
  /** True if the command is written to the audit log. */
  readonly isAudited?: true;
  /**
   * Builds the command that is sent through the Raft log to the state machine. If `run` is also defined, `run` is used
   * instead, except inside MULTI or if the command names a key that is under WATCH.
   */
  readonly replicated?: (session: Session, args: Args, database: number) => ReplicatedCommand;
  /** Executes the command in this server's code instead of the state machine. It may call the key-value store. */
  readonly run?: (session: Session, args: Args) => ReplyOrPromise;
  /** Replaces `run` for a read that is pipelined between writes, and is therefore ordered as a write. */
  readonly runAsWrite?: (session: Session, args: Args) => ReplyOrPromise;
  /** The behaviour between MULTI and EXEC: run at once, or fail. By default the command is queued. */
  readonly inMulti?: 'runs' | 'refused';
}

/** Maps lower-case command names to commands. A subcommand is named like `client|id`. */
export type Commands = Readonly<Record<string, RedisCommand>>;

export const requireReadAll = (): Permission[] => [{ right: 'read', keys: ALL_KEYS }];

export function argAt(args: Args, index: number): Buffer {
  return args[index] ?? Buffer.alloc(0);
}
