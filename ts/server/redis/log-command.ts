// Turns an entry of the table in ts/proto/redis-commands.ts into a command that goes through the Raft log.
import { keyPermission, type Permission } from '../../kv/auth/access-control.js';
import { REDIS_COMMANDS, type RedisCommandSpec } from '../../proto/redis-commands.js';
import { argAt, type Commands, type RedisCommand } from './command.js';
import { storedKey, storedKeys } from './databases.js';
import { lowerCaseArg } from './replies.js';
import type { Args } from './request-reader.js';
import { COMBINABLE_COMMANDS } from './write-combiner.js';

type LogCommand = RedisCommand & Required<Pick<RedisCommand, 'permissions' | 'replicated'>>;

const needs = (right: 'read' | 'write', keys: Args): Permission[] => keys.map((key) => keyPermission(right, key));

/**
 * Creates the listener's command for a table entry. Even a read gets the ordering class `write`, because it goes
 * through the log: in a pipeline it may overlap with writes, but not with reads that bypass the log, such as GET.
 */
export function logCommand({ arity, isWrite, keys, writtenKeys, hasUndeclaredKeys }: RedisCommandSpec): LogCommand {
  return {
    arity,
    ordering: 'write',
    isLogRead: !isWrite,
    keys,
    mayRetry: hasUndeclaredKeys === true,
    permissions: (args, database) => [
      ...(keys === writtenKeys ? [] : needs('read', storedKeys(database, keys(args)))),
      ...needs('write', storedKeys(database, writtenKeys(args))),
    ],
    replicated: ({ caller }, args, database) => ({
      args,
      database,
      keys: storedKeys(database, keys(args)),
      aclScope: hasUndeclaredKeys && caller?.aclScope,
    }),
  };
}

/** Defines MOVE or COPY, whose target may be in another database. The state machine rejects an invalid index. */
function transferCommand(
  arity: number,
  sourceRight: 'read' | 'write',
  targetOf: (args: Args) => [key: Buffer, index: Buffer | undefined],
): RedisCommand {
  const keys = (args: Args, database: number): Args => {
    const [target, index] = targetOf(args);
    const targetDatabase = index === undefined ? database : Number(lowerCaseArg(index));
    return [storedKey(database, argAt(args, 1)), storedKey(targetDatabase, target)];
  };
  return {
    arity,
    ordering: 'write',
    permissions: (args, database) =>
      keys(args, database).map((key, i) => keyPermission(i === 0 ? sourceRight : 'write', key)),
    replicated: (_, args, database) => ({ args, database, keys: keys(args, database) }),
  };
}

export const LOG_COMMANDS: Commands = {
  ...Object.fromEntries(
    Object.entries(REDIS_COMMANDS).map(([name, spec]) => [
      name,
      { ...logCommand(spec), isCombinable: COMBINABLE_COMMANDS.has(name) },
    ]),
  ),
  move: transferCommand(3, 'write', (args) => [argAt(args, 1), args[2]]),
  // If the option DB is repeated, the last one counts.
  copy: transferCommand(-3, 'read', (args) => [
    argAt(args, 2),
    args.findLast((_, i) => i > 3 && lowerCaseArg(args[i - 1]) === 'db'),
  ]),
};
