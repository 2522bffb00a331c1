import type { AclScope } from '../../proto/users.js';
import type { Reply, ReplyOrPromise } from './replies.js';
import type { Args } from './request-reader.js';

/** A command in the form that its shard executes, after it is committed in the Raft log. */
export interface ReplicatedCommand {
  readonly args: Args;
  /** The database to which the keys in `args` belong. Default: 0. */
  readonly database?: number;
  /** The stored keys (../proto/databases.ts). */
  readonly keys: Args;
  /** The key prefixes that a script may access. Scripts can use keys that they do not declare. */
  readonly aclScope?: AclScope | undefined;
  /** Transforms a successful reply on this node before it is sent. */
  readonly postProcess?: (reply: Reply) => ReplyOrPromise;
}

/** Applies the command's `postProcess` function, unless the reply is an error (which starts with `-` in RESP). */
export function postProcessReply({ postProcess }: ReplicatedCommand, reply: Reply = ''): ReplyOrPromise {
  return postProcess === undefined || reply.startsWith('-') ? reply : postProcess(reply);
}
