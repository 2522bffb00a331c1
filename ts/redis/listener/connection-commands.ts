// Connection and server commands, such as HELLO, AUTH, MULTI, CLIENT, CONFIG and INFO.
import { memoryUsage } from '../../base/process-limits.js';
import { VERSION } from '../../base/version.js';
import { ADMIN, OBSERVE } from '../../kv/auth/access-control.js';
import { DATABASE_COUNT, storedKeys } from '../proto/databases.js';
import type { Handler, Handlers } from './command.js';
import type { RedisContext } from './context.js';
import { parseDatabase } from './databases.js';
import { matchesGlob, validatePattern } from './glob.js';
import { KeyCounter } from './key-counter.js';
import type { KeyspaceEvents } from './keyspace-events.js';
import {
  array,
  bulk,
  integer,
  lowerCaseArg,
  map,
  nil,
  OK,
  parseInteger,
  type Reply,
  SYNTAX_ERROR,
  throwRedisError,
  throwWrongArity,
  toByteString,
} from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';
import { sum } from './siblings.js';

/** The version reported to clients, which use it to decide which commands they can send. */
const REDIS_VERSION = '7.2.0';
const KEYSPACE_EVENTS_SETTING = 'notify-keyspace-events';
/** Redis settings that tools query with CONFIG GET, with the values that best describe eraft. */
const SETTINGS = {
  appendonly: 'yes',
  appendfsync: 'always',
  save: '',
  databases: String(DATABASE_COUNT),
  maxmemory: '0',
  'maxmemory-policy': 'noeviction',
};
const CONFIG_PATTERNS_MAX = 128;
/** `HELLO version AUTH user token SETNAME name` */
const HELLO_WORDS_MAX = 7;
/** The work of visiting one connection. */
const CONNECTION_WORK = 1_024;

export const NO_AUTH = 'NOAUTH Authentication required.';

/** Defines a command that replies OK unless `run` throws. */
function okCommand(run: (session: Session, args: Args) => void): Handler {
  return {
    run(session, args) {
      run(session, args);
      return OK;
    },
  };
}

/** @param credentials - Either a token (eraft's form of password), or a user name and a token. */
function authenticate(session: Session, credentials: Args): void {
  if (credentials.length > 2) throwRedisError(SYNTAX_ERROR);
  const [secret = '', user = 'default'] = credentials.map(String).reverse();
  // An empty user name means that the token alone identifies the user.
  const authError = session.authenticate({ user: user === 'default' ? '' : user, secret });
  if (authError?.code === 'ERAFT_UNAUTHENTICATED')
    throwRedisError('WRONGPASS invalid username-password pair or user is disabled.');
  if (authError !== undefined) throw authError;
}

function setClientInfo({ clientInfo }: Session, field: keyof Session['clientInfo'], value: Buffer | undefined): void {
  if (!/^[!-~]{0,256}$/.test(toByteString(value)))
    throwRedisError(
      'ERR Client names cannot contain spaces, newlines or special characters, and are limited to 256 bytes.',
    );
  clientInfo[field] = toByteString(value);
}

function hello(session: Session, args: Args): Reply {
  const version = args.length > 1 ? parseInteger(args[1]) : session.resp3 ? 3 : 2;
  if (version !== 2 && version !== 3) throwRedisError('NOPROTO unsupported protocol version');
  if (args.length > HELLO_WORDS_MAX) throwRedisError(SYNTAX_ERROR);
  for (let index = 2; index < args.length; ) {
    const option = lowerCaseArg(args[index]);
    // The options are `AUTH user token` and `SETNAME name`.
    const end = index + (option === 'auth' ? 3 : 2);
    if (end > args.length || !['auth', 'setname'].includes(option))
      throwRedisError(`ERR Syntax error in HELLO option '${option.slice(0, 8)}'`);
    if (option === 'auth') authenticate(session, args.slice(index + 1, end));
    else setClientInfo(session, 'name', args[index + 1]);
    index = end;
  }
  if (session.caller === undefined) throwRedisError(NO_AUTH);
  session.resp3 = version === 3;
  const server = {
    server: bulk('redis'),
    version: bulk(REDIS_VERSION),
    proto: integer(version),
    id: integer(session.id),
  };
  return map(session.resp3, { ...server, mode: bulk('standalone'), role: bulk('master'), modules: array([]) });
}

function ping({ isInSubscriberMode }: Session, args: Args): Reply {
  if (args.length > 2) throwWrongArity('ping');
  if (isInSubscriberMode) return array(['pong', toByteString(args[1])].map(bulk));
  return args.length === 1 ? '+PONG\r\n' : bulk(toByteString(args[1]));
}

/**
 * Encodes text as a verbatim string in RESP3, whose length includes the 4-byte `txt:` prefix, and as a bulk string in
 * RESP2.
 */
function verbatimText({ resp3 }: Session, text: string): Reply {
  return resp3 ? `=${text.length + 4}\r\ntxt:${text}\r\n` : bulk(text);
}

/**
 * INFO requires no permission, because clients send it when they connect. The statistics are included only if the user
 * may read metrics (OBSERVE).
 */
async function info(session: Session, args: Args, nodeId: number, node: NodeQueries): Promise<Reply> {
  const requested = args.length === 1 ? ['all'] : args.slice(1).map(lowerCaseArg);
  const isRequested = (title: string): boolean =>
    [title.toLowerCase(), 'all', 'default', 'everything'].some((name) => requested.includes(name));
  const mayObserve = session.caller?.isPermitted(OBSERVE);
  const byThread = mayObserve ? await node.stats() : [];
  const total = (name: keyof (typeof byThread)[number]): number => sum(byThread.map((stats) => stats[name]));
  const statsSections = {
    Clients: {
      connected_clients: total('connections'),
      blocked_clients: total('blocked'),
    },
    Memory: { used_memory: memoryUsage().rss ?? 0, maxmemory: 0, maxmemory_policy: 'noeviction' },
    Stats: {
      total_connections_received: total('opened'),
      total_commands_processed: total('commands'),
      total_error_replies: total('errors'),
    },
  };
  const sections = {
    Server: {
      redis_version: REDIS_VERSION,
      redis_mode: 'standalone',
      arch_bits: 64,
      uptime_in_seconds: Math.floor(process.uptime()),
      eraft_version: VERSION,
      eraft_node: nodeId,
    },
    ...(mayObserve ? statsSections : {}),
    Persistence: { loading: 0, aof_enabled: 1 },
    Replication: { role: 'master', connected_slaves: 0 },
    Cluster: { cluster_enabled: 0 },
    ...(mayObserve && isRequested('Keyspace') ? { Keyspace: (await node.keyCounts())[0] ?? {} } : {}),
  };
  const texts = Object.entries(sections)
    .filter(([title]) => isRequested(title))
    .map(([title, fields]) =>
      [`# ${title}`, ...Object.entries(fields).map((field) => field.join(':')), ''].join('\r\n'),
    );
  return verbatimText(session, texts.join('\r\n'));
}

function clientInfoLine(session: Session): string {
  const { id, connection, clientInfo, subscribed, subscriptions, transaction, unblock, database, resp3 } = session;
  const fields = {
    id,
    addr: connection.address,
    ...clientInfo,
    flags: `${subscriptions > 0 ? 'P' : ''}${transaction.isOpen ? 'x' : ''}${unblock ? 'b' : ''}` || 'N',
    db: database,
    sub: subscribed.channel.size,
    psub: subscribed.pattern.size,
    resp: resp3 ? 3 : 2,
  };
  return `${Object.entries(fields)
    .map((field) => field.join('='))
    .join(' ')}\n`;
}

/** Selects the connections for which all its fields match. */
interface ClientFilter {
  ids?: readonly number[];
  exceptId?: number | undefined;
  address?: string;
  type?: string;
}

function selectClients(sessions: readonly Session[], { ids, exceptId, address, type }: ClientFilter): Session[] {
  // The prefix makes V8 use its seeded hash (ts/base/keyed-hash.ts).
  const idSet = ids && new Set(ids.map((id) => `:${id}`));
  return sessions.filter(
    ({ id, connection, subscriptions }) =>
      id !== exceptId &&
      idSet?.has(`:${id}`) !== false &&
      (address === undefined || address === connection.address) &&
      (type === undefined || type === (subscriptions > 0 ? 'pubsub' : 'normal')),
  );
}

function parseClientType(type: string): string {
  const isKnown = ['normal', 'pubsub', 'master', 'replica', 'slave'].includes(type);
  return isKnown ? type : throwRedisError(`ERR Unknown client type '${type}'`);
}

function parseKillFilter(self: Session, name: string, value: string): ClientFilter {
  if (name === 'id') return { ids: /^\d+$/.test(value) ? [Number(value)] : [] };
  if (name === 'addr') return { address: value };
  if (name === 'type') return { type: parseClientType(value) };
  if (name === 'skipme' && (value === 'yes' || value === 'no'))
    return { exceptId: value === 'yes' ? self.id : undefined };
  if (name !== 'user' && name !== 'laddr') throwRedisError(SYNTAX_ERROR);
  return throwRedisError(`ERR eraft does not support CLIENT KILL ${name.toUpperCase()}. Use ID, ADDR or TYPE`);
}

/** Implements `CLIENT KILL address` and `CLIENT KILL filter value…`. If a filter is repeated, the last one counts. */
async function clientKill(node: NodeQueries, self: Session, args: Args): Promise<Reply> {
  const hasOnlyAddress = args.length === 3;
  const words = [...(hasOnlyAddress ? ['addr'] : ['skipme', 'yes']), ...args.slice(2).map(lowerCaseArg)];
  const filter: ClientFilter = {};
  for (let i = 0; i < words.length; i += 2) {
    const [name = '', value = throwRedisError(SYNTAX_ERROR)] = words.slice(i, i + 2);
    Object.assign(filter, parseKillFilter(self, name, value));
  }
  const count = sum(await node.kill(filter));
  if (!hasOnlyAddress) return integer(count);
  return count > 0 ? OK : throwRedisError('ERR No such client');
}

/** Parses `CLIENT LIST [TYPE type | ID id…]`. */
function parseListFilter(args: Args): ClientFilter {
  const name = lowerCaseArg(args[2]);
  if (args.length === 2) return {};
  if (name === 'id' && args.length > 3) return { ids: args.slice(3).map((id) => parseInteger(id)) };
  if (name !== 'type' || args.length !== 4) throwRedisError(SYNTAX_ERROR);
  return { type: parseClientType(lowerCaseArg(args[3])) };
}

async function clientList(node: NodeQueries, session: Session, args: Args): Promise<Reply> {
  const clients = (await node.list(parseListFilter(args))).flat().sort((a, b) => a.id - b.id);
  return verbatimText(session, clients.map(({ line }) => line).join(''));
}

/** Without the admin right, a user can unblock only its own connections. */
async function clientUnblock(node: NodeQueries, { caller }: Session, args: Args): Promise<Reply> {
  if (args.length > 4) throwWrongArity('client|unblock');
  const reason = args.length === 4 ? lowerCaseArg(args[3]) : 'timeout';
  if (reason !== 'timeout' && reason !== 'error')
    throwRedisError('ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR');
  const onlyUser = caller?.isPermitted(ADMIN) ? undefined : (caller?.name ?? '');
  return integer(sum(await node.unblock(parseInteger(args[2]), reason, onlyUser)));
}

type NodeQueries = ReturnType<typeof defineQueries>;

/** Each query runs on all listener threads of the node, and returns the list of their results. */
function defineQueries(context: RedisContext, sessions: () => Session[]) {
  const { siblings, stats } = context;
  // One thread counts the keys for the whole node.
  const keyCounter = siblings.thread === 0 ? new KeyCounter(context) : undefined;
  return {
    stats: siblings.query('stats', () => ({ ...stats, blocked: sessions().filter(({ unblock }) => unblock).length })),
    keyCounts: siblings.query('key counts', () => keyCounter?.fields()),
    list: siblings.query('list', (filter: ClientFilter) =>
      selectClients(sessions(), filter).map((session) => ({ id: session.id, line: clientInfoLine(session) })),
    ),
    kill: siblings.query('kill', (filter: ClientFilter) => {
      const found = selectClients(sessions(), filter);
      for (const { connection } of found) connection.end();
      return found.length;
    }),
    unblock: siblings.query(
      'unblock',
      async (targetId: number, reason: 'timeout' | 'error', onlyUser: string | undefined) => {
        const target = sessions().find(({ id }) => id === targetId);
        if (target?.unblock === undefined || (onlyUser !== undefined && onlyUser !== target.caller?.name)) return 0;
        return Number(await target.unblock(reason));
      },
    ),
  };
}

function configGet(events: KeyspaceEvents, { resp3 }: Session, args: Args): Reply {
  if (args.length - 2 > CONFIG_PATTERNS_MAX)
    throwRedisError(`ERR CONFIG GET accepts at most ${CONFIG_PATTERNS_MAX} patterns; send several commands`);
  const patterns = args.slice(2).map(lowerCaseArg).map(validatePattern);
  const all = Object.entries({ ...SETTINGS, [KEYSPACE_EVENTS_SETTING]: events.setting });
  const requested = all.filter(([name]) => patterns.some((pattern) => matchesGlob(pattern, name)));
  return map(resp3, Object.fromEntries(requested.map(([name, value]) => [name, bulk(value)])));
}

function configSet(events: KeyspaceEvents, args: Args): void {
  if (lowerCaseArg(args[2]) !== KEYSPACE_EVENTS_SETTING || args.length > 4)
    throwRedisError(`ERR Unknown option or number of arguments for CONFIG SET - '${lowerCaseArg(args[2])}'`);
  events.configure(toByteString(args[3]));
}

function reset(session: Session): Reply {
  session.reset();
  return '+RESET\r\n';
}

/** Replies with the Unix time as seconds and microseconds. */
function time(unixUs: number): Reply {
  return array([Math.floor(unixUs / 1e6), unixUs % 1e6].map(String).map(bulk));
}

export const CONNECTION_COMMANDS = {
  hello: { ordering: 'exclusive', run: hello },
  auth: { ordering: 'exclusive', ...okCommand((session, args) => authenticate(session, args.slice(1))) },
  // QUIT waits for the earlier writes, because a reset after it would discard those that a shard has postponed.
  quit: { ordering: 'exclusive', ...okCommand(({ connection }) => connection.end()) },
  reset: { ordering: 'exclusive', run: reset },
  ping: { run: ping },
  echo: { run: (_, args) => bulk(toByteString(args[1])) },
  select: okCommand((session, args) => session.select(parseDatabase(args[1]))),
  // A master with replication offset 0 and no replicas.
  role: { run: () => array([bulk('master'), integer(0), array([])]) },
  'client|id': { run: ({ id }) => integer(id) },
  'client|getname': { run: ({ clientInfo, resp3 }) => (clientInfo.name === '' ? nil(resp3) : bulk(clientInfo.name)) },
  'client|setname': okCommand((session, args) => setClientInfo(session, 'name', args[2])),
  'client|setinfo': okCommand((session, args) => {
    const field = lowerCaseArg(args[2]);
    if (field !== 'lib-name' && field !== 'lib-ver') throwRedisError(`ERR Unrecognized option '${field}'`);
    setClientInfo(session, field, args[3]);
  }),
  'client|tracking': okCommand((_, args) => {
    if (lowerCaseArg(args[2]) !== 'off')
      throwRedisError('ERR eraft does not support CLIENT TRACKING ON. Disable client-side caching in the client');
  }),
  'client|info': { run: (session) => verbatimText(session, clientInfoLine(session)) },
} satisfies Handlers;

export const TRANSACTION_COMMANDS = {
  multi: { run: ({ transaction }) => transaction.open() },
  // The queue may contain a script, which may be retried.
  exec: { ordering: 'write', mayRetry: true, run: (session) => session.transaction.exec(session) },
  discard: {
    run: ({ transaction }) =>
      transaction.isOpen ? transaction.discard() : throwRedisError('ERR DISCARD without MULTI'),
  },
  watch: {
    ordering: 'exclusive',
    run: ({ transaction, database }, args) => transaction.watch(storedKeys(database, args.slice(1))),
  },
  unwatch: { run: ({ transaction }) => transaction.discard() },
} satisfies Handlers;

/** The commands that inspect or configure the whole server. `sessions` lists those of the open connections. */
export function serverCommands(
  context: RedisContext,
  unixMs: () => number,
  events: KeyspaceEvents,
  sessions: () => Session[],
) {
  const node = defineQueries(context, sessions);
  // Other users decide how many connections there are, so the quota is not charged.
  const chargeVisits = ({ caller }: Session): void =>
    caller?.fairShare?.chargeWork(CONNECTION_WORK * context.counts.redisConnections.value);
  const clientsCommand = (run: typeof clientList): Handler => ({
    ordering: 'exclusive',
    run(session, args) {
      chargeVisits(session);
      return run(node, session, args);
    },
  });
  return {
    time: { run: () => time(context.store.arrivalClock.read(unixMs())) },
    info: {
      ordering: 'exclusive',
      run(session, args) {
        if (session.caller?.isPermitted(OBSERVE)) chargeVisits(session);
        return info(session, args, context.service.nodeId, node);
      },
    },
    'client|list': clientsCommand(clientList),
    'client|unblock': clientsCommand(clientUnblock),
    'client|kill': clientsCommand(clientKill),
    'config|get': { run: (session, args) => configGet(events, session, args) },
    'config|set': okCommand((_, args) => configSet(events, args)),
  } satisfies Handlers;
}
