// Looks up the command of a request, checks that the client may run it, and executes it.
import { EraftError } from '../../base/errors.js';
import { argAt, type Commands, type OrderingClass, type RedisCommand } from './command.js';
import { NO_AUTH } from './connection-commands.js';
import { DATABASE_COUNT, parseDatabase, storedKeys } from './databases.js';
import {
  catchToReply,
  lowerCaseArg,
  OK,
  type ReplyOrPromise,
  throwRedisError,
  throwWrongArity,
  toByteString,
} from './replies.js';
import { type Args, estimateMemoryBytes, REQUEST_ARGS_MAX, REQUEST_BYTES_MAX } from './request-reader.js';
import type { Session } from './session.js';
import { isValidKey, type RedisStore } from './store.js';
import type { CombinedWrites } from './write-combiner.js';

const ALLOWED_BEFORE_AUTH = new Set(['auth', 'hello', 'quit', 'reset']);
/**
 * Quotas never reject these commands. MULTI, EXEC and DISCARD are included because client and server must agree on
 * whether a transaction is open.
 */
const EXEMPT_FROM_QUOTAS = new Set([...ALLOWED_BEFORE_AUTH, 'multi', 'exec', 'discard']);
const ALLOWED_WHILE_SUBSCRIBED = new Set([
  'subscribe',
  'psubscribe',
  'unsubscribe',
  'punsubscribe',
  'ping',
  'quit',
  'reset',
]);

export interface ParsedCommand {
  readonly name: string;
  /** Undefined if the command is unknown. */
  readonly command: RedisCommand | undefined;
  readonly args: Args;
  readonly memoryBytes: number;
}

/** Compares an argument with a lower-case name, ignoring the case of ASCII letters. */
function isNamed(arg: Buffer | undefined, name: string): boolean {
  if (arg?.length !== name.length) return false;
  for (let i = 0; i < name.length; i++) {
    const byte = arg[i] ?? 0;
    if ((byte >= 0x41 && byte <= 0x5a ? byte + 0x20 : byte) !== name.charCodeAt(i)) return false;
  }
  return true;
}

export class Dispatcher {
  readonly #commands: ReadonlyMap<string, RedisCommand>;
  /** The commands that have subcommands, such as `client`. `#commands` has these under names such as `client|id`. */
  readonly #withSubcommands: ReadonlySet<string>;
  readonly #store: RedisStore;
  readonly #shardCount: () => number;
  /** The last lookup. A pipeline often repeats one command, whose name then need not be decoded again. */
  #lastName = '';
  #lastCommand: RedisCommand | undefined;

  constructor(commands: Commands, store: RedisStore, shardCount: () => number) {
    this.#commands = new Map(Object.entries(commands));
    this.#withSubcommands = new Set(Object.keys(commands).flatMap((name) => name.split('|').slice(0, -1)));
    this.#store = store;
    this.#shardCount = shardCount;
  }

  /** Finds the command that `args` names. A client may not send a table name such as `client|id` directly. */
  lookUp(args: Args): ParsedCommand {
    if (!isNamed(args[0], this.#lastName)) {
      const first = lowerCaseArg(args[0]);
      const name = this.#withSubcommands.has(first) ? `${first}|${lowerCaseArg(args[1])}` : first;
      const command = first.includes('|') ? undefined : this.#commands.get(name);
      if (name !== first) return { name, command, args, memoryBytes: estimateMemoryBytes(args) };
      this.#lastName = name;
      this.#lastCommand = command;
    }
    return { name: this.#lastName, command: this.#lastCommand, args, memoryBytes: estimateMemoryBytes(args) };
  }

  /**
   * Returns the ordering class in which a command runs. Pipelined commands of one connection run concurrently only if
   * they have the same class, and `exclusive` ones run alone. Returns undefined if the command does not use the store, or
   * is only being queued by MULTI (`inMulti: 'runs'` marks the commands that are never queued).
   *
   * @param isBetweenWrites - True if writes are in flight and more are queued. A GET then runs as a write, because as a
   *   read it would stall the pipeline for two round trips.
   */
  orderingFor(
    { transaction, database }: Session,
    { command, args }: ParsedCommand,
    isBetweenWrites: boolean,
  ): OrderingClass | undefined {
    if (command?.ordering === undefined || (transaction.isOpen && command.inMulti !== 'runs')) return undefined;
    // Under WATCH, each command must check its watched keys before the next command starts. A transaction with *local*
    // commands, which run on this node instead of in the state machine, must also finish before the next command starts.
    if (transaction.isWatching || transaction.hasLocalCommands) return 'exclusive';
    // A script that uses a key not declared in KEYS may be retried, and later commands must not overtake the retry. To
    // avoid the cost, this applies only once such a retry has happened on this node.
    if (command.mayRetry && this.#store.hasSeenUndeclaredKeys) return this.#shardClass(command, args, database);
    // Concurrent reads through the log keep their order only if there is a single log.
    if (command.runAsWrite && isBetweenWrites && this.#shardCount() <= 1) return 'write';
    if ((command.isLogRead || transaction.isReadOnly) && this.#shardCount() > 1)
      return this.#shardClass(command, args, database);
    // A PUBLISH must not overtake earlier writes, because its message may announce them. With a single shard, the log
    // guarantees that order, so PUBLISH can run concurrently with writes.
    if (command.ordering === 'publish' && this.#store.hasOneShard) return 'write';
    return command.ordering;
  }

  /** Lets a command overlap only with others that use the same log. */
  #shardClass(command: RedisCommand, args: Args, database: number): OrderingClass {
    const keys = storedKeys(database, command.keys?.(args) ?? []).filter(isValidKey);
    const [group, ...others] = keys.map((key) => this.#store.groupOf(key));
    return group !== undefined && others.every((other) => other === group) ? group : 'exclusive';
  }
}

/**
 * Validates and executes a command, and audits it if required. The audited outcome is the reply's error code, `QUEUED`
 * or `ok`. A write that was combined with others returns their shared request.
 *
 * @throws RedisError, EraftError
 */
export function dispatch(
  session: Session,
  parsed: ParsedCommand,
  ordering: OrderingClass | undefined,
): ReplyOrPromise | CombinedWrites {
  const { transaction } = session;
  const { name, args } = parsed;
  let command: RedisCommand;
  try {
    command = validateCommand(session, parsed);
  } catch (error) {
    // If a MULTI is open, its EXEC now fails with EXECABORT.
    transaction.markFailed();
    // The client may have pipelined an EXEC, which must not run without the protection of this failed WATCH.
    if (name === 'watch' && EraftError.is(error)) transaction.invalidateWatch();
    if (name === 'select' && lowerCaseArg(args[1]) !== String(session.database)) session.hasFailedSelect = true;
    throw error;
  }
  const isCombinable = command.isCombinable === true && ordering === 'write';
  const combined = isCombinable ? session.combiner.add(args, session.database) : undefined;
  if (combined !== undefined) return combined;
  if (command.isAudited !== true) return execute(session, command, args, ordering);
  const logOutcome = session.caller?.beginAudit({ action: `redis.${name.replace('|', '.')}` });
  return catchToReply(() => execute(session, command, args, ordering)).then((reply) => {
    // The pattern captures the first word of an error reply (`-CODE ...`), or the QUEUED of `+QUEUED`.
    logOutcome?.(/^(?:-|\+(?=QUEUED))(\w+)/.exec(reply)?.[1] ?? 'ok');
    return reply;
  });
}

function execute(
  session: Session,
  command: RedisCommand,
  args: Args,
  ordering: OrderingClass | undefined,
): ReplyOrPromise {
  const { transaction } = session;
  if (transaction.isOpen && command.inMulti !== 'runs') return queue(session, command, args);
  if (command.runAsWrite && ordering === 'write') return command.runAsWrite(session, args);
  // `run` executes from this node, and `replicated` builds a command for the Raft log. `run` is preferred, unless the
  // command names a key under WATCH: only the state machine can check that the key is unchanged.
  const { run, replicated } = command;
  if (replicated !== undefined && (run === undefined || (transaction.isWatching && !command.mayBlock))) {
    const request = replicated(session, args, session.database);
    if (run === undefined || transaction.watchedStampsFor(request.keys)?.length) return session.runReplicated(request);
  }
  return run?.(session, args) ?? OK;
}

function queue(
  session: Session,
  { replicated, run, ordering, isLogRead = false }: RedisCommand,
  args: Args,
): ReplyOrPromise {
  const database = session.databaseOfNextCommand;
  const prepare = (queued: Args) => replicated?.(session, queued, database) ?? (() => run?.(session, queued) ?? OK);
  const isReadOnly = ordering === 'read' || isLogRead;
  return session.transaction.add({ isLocal: replicated === undefined, isReadOnly, prepare }, args);
}

function validateCommand(session: Session, { name, command, args }: ParsedCommand): RedisCommand {
  if (command === undefined) return rejectUnknownCommand(name, args);
  const { arity } = command;
  // As in Redis, a negative arity is a minimum.
  if (arity < 0 ? args.length < -arity : args.length !== arity) throwWrongArity(name);
  // `caller` is the client's user, and is undefined until the client has authenticated.
  if (session.caller === undefined && !ALLOWED_BEFORE_AUTH.has(name)) throwRedisError(NO_AUTH);
  const bytes = args.reduce((sum, arg) => sum + arg.length, 0);
  const permissions = () => command.permissions?.(args, session.databaseOfNextCommand) ?? [];
  // `authorize` checks the user's permissions and quota, and returns an error if the command is refused.
  const rejection = EXEMPT_FROM_QUOTAS.has(name) ? undefined : session.caller?.authorize(permissions, args, bytes);
  if (rejection !== undefined) throw rejection;
  if (session.isInSubscriberMode && !ALLOWED_WHILE_SUBSCRIBED.has(name))
    throwRedisError(
      `ERR Can't execute '${name}': only (P)SUBSCRIBE / (P)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context`,
    );
  if (command.inMulti === 'refused' && session.transaction.isOpen)
    throwRedisError('ERR Command not allowed inside a transaction');
  // An invalid index fails here, and not during EXEC, where the commands after it would run in the wrong database.
  if (name === 'select') session.transaction.onSelect(parseDatabase(args[1]));
  // Channels do not belong to a database. All other commands that the state machine can run may use keys.
  if (session.hasFailedSelect && command.replicated !== undefined && command.ordering !== 'publish')
    throwRedisError(
      `ERR the last SELECT of this connection failed, so it cannot use keys. Select a database from 0 to ${DATABASE_COUNT - 1}`,
    );
  return command;
}

function rejectUnknownCommand(name: string, args: Args): never {
  // The request reader returns no arguments for a request that it skipped as too large.
  if (args.length === 0)
    throwRedisError(
      `ERR request exceeds maximum allowed size (${REQUEST_BYTES_MAX} bytes or ${REQUEST_ARGS_MAX} arguments); split it into smaller ones`,
    );
  const quoted = (arg: Buffer): string => `'${toByteString(arg.subarray(0, 128))}'`;
  const first = lowerCaseArg(args[0]);
  // The name is longer than the first argument if the command has subcommands.
  if (name !== first)
    return args.length === 1
      ? throwWrongArity(first)
      : throwRedisError(`ERR unknown subcommand ${quoted(argAt(args, 1))}. See docs/reference/redis-commands.md.`);
  const quotedArgs = args.slice(1, 8).map((arg) => `${quoted(arg)} `);
  return throwRedisError(
    `ERR unknown command ${quoted(argAt(args, 0))}, with args beginning with: ${quotedArgs.join('')}`,
  );
}
