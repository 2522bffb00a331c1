// The commands that inspect or configure the whole server: INFO, CONFIG and TIME.
import { memoryUsage } from '../../base/process-limits.js';
import { VERSION } from '../../base/version.js';
import { OBSERVE } from '../../kv/auth/access-control.js';
import { DATABASE_COUNT } from '../proto/databases.js';
import { chargeForAllConnections } from './client-commands.js';
import { type Handlers, okCommand } from './command.js';
import type { RedisContext } from './context.js';
import { matchesGlob, validatePattern } from './glob.js';
import { KeyCounter } from './key-counter.js';
import type { KeyspaceEvents } from './keyspace-events.js';
import { array, bulk, lowerCaseArg, map, type Reply, throwRedisError, toByteString, verbatimText } from './replies.js';
import type { Args } from './request-reader.js';
import type { Session } from './session.js';
import { sum } from './siblings.js';

/** The version reported to clients, which use it to decide which commands they can send. */
export const REDIS_VERSION = '7.2.0';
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

type InfoQueries = ReturnType<typeof defineInfoQueries>;

/** Each query runs on all listener threads of the node, and returns the list of their results. */
function defineInfoQueries(context: RedisContext, sessions: () => Session[]) {
  const { siblings, stats } = context;
  // One thread counts the keys for the whole node.
  const keyCounter = siblings.thread === 0 ? new KeyCounter(context) : undefined;
  return {
    stats: siblings.query('stats', () => ({ ...stats, blocked: sessions().filter(({ unblock }) => unblock).length })),
    keyCounts: siblings.query('key counts', () => keyCounter?.fields()),
  };
}

/**
 * INFO requires no permission, because clients send it when they connect. The statistics are included only if the user
 * may read metrics (OBSERVE).
 */
async function info(session: Session, args: Args, nodeId: number, node: InfoQueries): Promise<Reply> {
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
  return verbatimText(session.resp3, texts.join('\r\n'));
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

/** Replies with the Unix time as seconds and microseconds. */
function time(unixUs: number): Reply {
  return array([Math.floor(unixUs / 1e6), unixUs % 1e6].map(String).map(bulk));
}

/** @param sessions - Returns the sessions of this thread's open connections. */
export function serverCommands(
  context: RedisContext,
  unixMs: () => number,
  events: KeyspaceEvents,
  sessions: () => Session[],
) {
  const node = defineInfoQueries(context, sessions);
  return {
    time: { run: () => time(context.store.arrivalClock.read(unixMs())) },
    info: {
      ordering: 'exclusive',
      run(session, args) {
        if (session.caller?.isPermitted(OBSERVE)) chargeForAllConnections(session, context.counts);
        return info(session, args, context.service.nodeId, node);
      },
    },
    'config|get': { run: (session, args) => configGet(events, session, args) },
    'config|set': okCommand((_, args) => configSet(events, args)),
  } satisfies Handlers;
}
