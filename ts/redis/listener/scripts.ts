// EVAL, EVALSHA and SCRIPT. The SHA-1 cache is local to each node. A node that has not cached a script replies
// NOSCRIPT, and the client resends the source, as after a Redis failover. So the node always has the source of a script
// that it runs, and can supply it to a shard that has not stored it (../client/scripts.ts).

import { createHash } from 'node:crypto';
import { MiB } from '../../base/limits.js';
import { keyPermission, READ_EMPTY_RANGE } from '../../kv/auth/access-control.js';
import { EVAL, SCRIPT_BYTES_MAX } from '../client/scripts.js';
import { REDIS_COMMANDS } from '../proto/commands.js';
import { storedKeys } from '../proto/databases.js';
import { argAt, type Handler, type Handlers } from './command.js';
import { MirroredCache } from './lru-cache.js';
import { array, integer, lowerCaseArg, OK, throwRedisError } from './replies.js';
import type { Session } from './session.js';
import type { Siblings } from './siblings.js';

const CACHE_BYTES_MAX = 16 * MiB;

/**
 * Caches and returns the source. It does not wait for compilation, because a pipelined EVALSHA may follow at once.
 *
 * @param isLoad - True for SCRIPT LOAD, which must also restore the script on a thread that has evicted it.
 */
function cacheScript(scripts: MirroredCache, { caller }: Session, source: Buffer, isLoad = false): Buffer {
  // The state machine rejects such a script, so it is not cached.
  if (source.length > SCRIPT_BYTES_MAX) return source;
  const sha1 = createHash('sha1').update(source).digest('hex');
  if (isLoad || scripts.get(sha1) === undefined) scripts.add(sha1, source, caller?.name);
  const cached = scripts.get(sha1) ?? source;
  if (cached.equals(source)) return cached;
  // A later EVALSHA would run the other script, which another user may have written.
  return throwRedisError(
    'ERR a different script with the same SHA-1 is cached. Change this script, or run SCRIPT FLUSH',
  );
}

function lookUpScript(scripts: MirroredCache, _session: Session, sha1: Buffer): Buffer {
  return scripts.get(lowerCaseArg(sha1)) ?? throwRedisError('NOSCRIPT No matching script. Please use EVAL.');
}

/**
 * Defines a command that runs a script.
 *
 * @param resolveSource - Returns the script's source, given the command's first argument.
 */
function evalCommand(name: 'eval' | 'eval_ro', scripts: MirroredCache, resolveSource: typeof lookUpScript): Handler {
  const declaredKeys = REDIS_COMMANDS[name].keys;
  return {
    ordering: name === 'eval' ? 'write' : 'keyRead',
    readsExpiry: true,
    // This is only a first check: the state machine checks each access against the user's key prefixes (`aclScope`).
    // Without declared keys, READ_EMPTY_RANGE only requires that the user may read at least one key.
    permissions: (args, database) =>
      declaredKeys(args).length === 0
        ? [READ_EMPTY_RANGE]
        : storedKeys(database, declaredKeys(args)).map((key) => keyPermission('read', key)),
    replicated: (session, args, database) => ({
      args: [EVAL[name], resolveSource(scripts, session, argAt(args, 1)), ...args.slice(2)],
      database,
      keys: storedKeys(database, declaredKeys(args)),
      aclScope: session.caller?.aclScope,
    }),
  };
}

export function scriptCommands(siblings: Siblings) {
  // Maps SHA-1 digests to script sources.
  const scripts = new MirroredCache('scripts', CACHE_BYTES_MAX, siblings);
  return {
    eval: evalCommand('eval', scripts, cacheScript),
    eval_ro: evalCommand('eval_ro', scripts, cacheScript),
    evalsha: evalCommand('eval', scripts, lookUpScript),
    evalsha_ro: evalCommand('eval_ro', scripts, lookUpScript),
    // The source goes through the log too, so that the state machine compiles it and reports syntax errors.
    'script|load': {
      ordering: 'write',
      mayRetry: true,
      permissions: () => [READ_EMPTY_RANGE],
      replicated(session, args) {
        cacheScript(scripts, session, argAt(args, 2), /* isLoad */ true);
        // Compiling can cost as much as running. With an `aclScope`, the command waits in its user's script queue.
        return { args, keys: [], aclScope: session.caller?.aclScope };
      },
    },
    'script|exists': {
      run: (_, args) => array(args.slice(2).map((name) => integer(scripts.get(lowerCaseArg(name)) ? 1 : 0))),
    },
    'script|flush': {
      run() {
        scripts.clear();
        return OK;
      },
    },
    'script|kill': { run: () => throwRedisError('NOTBUSY No scripts in execution right now.') },
  } satisfies Handlers;
}
