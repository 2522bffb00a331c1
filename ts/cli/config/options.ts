// All options of `eraft serve`. The flag (`--data-dir`), the environment variable (`ERAFT_DATA_DIR`) and the
// configuration file key (`dataDir`) are derived from each name. docs/reference/configuration.md is generated from this
// table.
//
// Terms in the descriptions:
// - A shard is a key range with its own Raft group. The store is the RocksDB database to which entries are applied.
// - A frame, in an option name, is the operations that a client sends in one message.
import { DEFAULT_NODE_LIMITS, DEFAULT_RAFT_TIMEOUTS, type NodeLimits } from '../../multiraft/options.js';
import { CLOCK_ASSUMPTION, READ_LEASE_RANGE } from '../../proto/read-lease-setting.js';
import { DEFAULT_SERVER_LIMITS, type ServerLimits } from '../../server/limits.js';
import { STORAGE_DEFAULTS, type StorageTuning } from '../../storage/options.js';
import { CLIENT_CERTS_CHOICES } from '../../tls/options.js';
import { REPEATS_MAX } from '../log-rate-limiter.js';
import {
  address,
  bytes,
  choice,
  flag,
  integer,
  labels,
  milliseconds,
  type OptionType,
  type OptionValue,
  path,
  peers,
  readLease,
  secret,
  text,
} from './option-types.js';

const GROUPS = ['node', 'logging', 'storage', 'replication', 'server'] as const;
type OptionGroup = (typeof GROUPS)[number];

export interface ServeOption {
  readonly name: string;
  readonly group: OptionGroup;
  readonly type: OptionType;
  /** Undefined if there is no default, or if it depends on other options. The description then explains it. */
  readonly default: OptionValue | undefined;
  readonly description: string;
}

function defineOption(
  group: OptionGroup,
  name: string,
  type: OptionType,
  defaultValue: OptionValue | undefined,
  description: string,
): ServeOption {
  return { name, group, type, default: defaultValue, description };
}

const positiveInteger = integer(1);
const byteSize = bytes(1);

function replicationOption(name: keyof NodeLimits, type: OptionType, description: string): ServeOption {
  return { name, group: 'replication', type, default: DEFAULT_NODE_LIMITS[name], description };
}

function serverOption(name: keyof ServerLimits, type: OptionType, description: string): ServeOption {
  return { name, group: 'server', type, default: DEFAULT_SERVER_LIMITS[name], description };
}

function storageOption(name: keyof StorageTuning, type: OptionType, description: string): ServeOption {
  return { name, group: 'storage', type, default: STORAGE_DEFAULTS[name], description };
}

/**
 * The default busy-polling time of `eraft serve`, which can spend idle CPU time to lower latency. An embedded store
 * shares the application's process, so it does not poll by default.
 */
export const SERVE_POLL_MICROS = 1_000;

export const OPTIONS: readonly ServeOption[] = [
  defineOption('node', 'id', integer(1, '<id>'), 1, 'The id of this node in `peers`.'),
  defineOption(
    'node',
    'dataDir',
    path,
    './eraft-data',
    'The data directory of this node. Only one process can use it at a time.',
  ),
  defineOption(
    'node',
    'mustExist',
    flag,
    false,
    'Refuse to start if `dataDir` contains no store, instead of creating a new one.',
  ),
  defineOption(
    'node',
    'peers',
    peers,
    undefined,
    'The peer addresses of all nodes of the cluster, including this one. If not set, the node is a standalone store.',
  ),
  defineOption(
    'node',
    'join',
    text,
    undefined,
    'Client addresses of a running cluster to join, as host:port,… Used only while `dataDir` is empty. Requires `peerListen`.',
  ),
  defineOption(
    'node',
    'clusterName',
    text,
    'eraft',
    'Nodes with different cluster names do not form a cluster. The name cannot be changed later.',
  ),
  defineOption(
    'node',
    'auth',
    flag,
    false,
    'Enable access control: clients must authenticate with a token or a certificate.',
  ),
  defineOption(
    'node',
    'rootTokenFile',
    path,
    undefined,
    'With `auth`, a file that contains the root token: at least 32 random characters. This token grants all permissions on this node.',
  ),
  defineOption('node', 'rootToken', secret, undefined, 'The root token itself, as an alternative to `rootTokenFile`.'),
  defineOption(
    'node',
    'usersMaxAgeMs',
    milliseconds,
    undefined,
    'With `auth`, a node that has not confirmed its user table with a quorum for this long allows users only stale reads. At least 5000. Default: no limit.',
  ),
  defineOption(
    'node',
    'joinTokenFile',
    path,
    undefined,
    'A file that contains an administrator token, used for `join`. Default: the root token.',
  ),
  defineOption('node', 'joinToken', secret, undefined, 'The join token itself, as an alternative to `joinTokenFile`.'),
  defineOption(
    'node',
    'listen',
    address,
    '127.0.0.1:2460',
    'The address to listen on for clients. With port 0, the system chooses a port.',
  ),
  defineOption(
    'node',
    'peerListen',
    address,
    undefined,
    'The address to listen on for other nodes. Default: the address of this node in `peers`. Set it on a standalone store to let other nodes join.',
  ),
  defineOption(
    'node',
    'advertise',
    address,
    undefined,
    'The address of this node that is advertised to clients. Default: `listen`.',
  ),
  defineOption(
    'node',
    'redisListen',
    address,
    undefined,
    'The address to listen on for Redis clients, such as 127.0.0.1:6379. If not set, the Redis protocol is disabled.',
  ),
  defineOption(
    'node',
    'redisAdvertise',
    address,
    undefined,
    'The address that SENTINEL commands report to Redis clients. Default: `redisListen`, with the host of `advertise` in place of a wildcard host.',
  ),
  defineOption(
    'node',
    'redisMasterName',
    text,
    'mymaster',
    'The master name that SENTINEL MASTERS reports to Redis clients. Give all nodes the same one.',
  ),
  defineOption(
    'node',
    'label',
    labels,
    undefined,
    'The location of this node: `machine=m1`, `zone=a`. The replicas of a shard, and the voting nodes, are spread over machines and zones where possible. With `vote=never`, a joined node stays a learner and gets no shards. Repeat the flag for each label.',
  ),
  defineOption(
    'node',
    'insecure',
    flag,
    false,
    'Allow listening on non-loopback addresses without TLS and access control.',
  ),
  defineOption(
    'node',
    'tlsCa',
    path,
    undefined,
    'A PEM file with the certificate authorities that are trusted for nodes and clients.',
  ),
  defineOption(
    'node',
    'tlsCert',
    path,
    undefined,
    'A PEM file with the certificate of this node. Enables TLS on every port. The TLS files are reloaded when they change.',
  ),
  defineOption('node', 'tlsKey', path, undefined, 'A PEM file with the private key of `tlsCert`.'),
  defineOption(
    'node',
    'tlsOptional',
    flag,
    false,
    'Also accept connections without TLS. Use this while enabling TLS on a running cluster.',
  ),
  defineOption(
    'node',
    'tlsClientCerts',
    choice(...CLIENT_CERTS_CHOICES),
    'off',
    'Whether clients may (`optional`) or must (`required`) present a certificate signed by `tlsCa`, with which users can authenticate. Both select the `ws` server. Use the same value on all nodes.',
  ),
  defineOption(
    'node',
    'electionTimeoutMs',
    milliseconds,
    DEFAULT_RAFT_TIMEOUTS.electionTimeoutMs,
    'A follower starts an election after it has received nothing from the leader for a random time between this value and twice this value.',
  ),
  defineOption(
    'node',
    'heartbeatIntervalMs',
    milliseconds,
    DEFAULT_RAFT_TIMEOUTS.heartbeatIntervalMs,
    'The interval between heartbeats from the leader. At most a fifth of `electionTimeoutMs`. An idle leader waits up to 2.5 times as long.',
  ),
  defineOption(
    'node',
    'readLeaseMs',
    readLease,
    undefined,
    `The duration of read leases, with which every replica answers linearizable reads locally: ${READ_LEASE_RANGE}, or off. Applies only if the cluster has never had this setting; \`eraft cluster set\` changes it later. ${CLOCK_ASSUMPTION}. Default: the cluster's setting, initially off.`,
  ),

  defineOption(
    'logging',
    'logLevel',
    choice('debug', 'info', 'warn', 'error', 'silent'),
    'info',
    'The minimum level of the messages to log.',
  ),
  defineOption(
    'logging',
    'logFormat',
    choice('auto', 'text', 'json'),
    'auto',
    'The format of the log on standard error. `auto` uses text on a terminal, and JSON otherwise.',
  ),
  defineOption(
    'logging',
    'logRepeatsMax',
    integer(1),
    REPEATS_MAX,
    'Maximum log lines with the same message per ten seconds. Further lines are only counted. Audit and debug lines are not limited.',
  ),

  storageOption('cacheBytes', byteSize, 'Memory for caching frequently read data.'),
  storageOption(
    'memtableBytes',
    byteSize,
    'Memory for RocksDB memtables, which buffer new writes. They are flushed to disk when between half and all of it is used.',
  ),
  storageOption('compression', choice('lz4', 'zstd', 'none'), "Compression of the store's files."),
  storageOption(
    'segmentBytes',
    byteSize,
    'Maximum size of one WAL segment file; at least 8.125 MiB. The first segments are smaller.',
  ),
  storageOption('tailBytes', byteSize, 'Bytes of the most recent log entries to keep in memory for lagging followers.'),
  storageOption('readThreads', positiveInteger, 'Number of threads for reads that go to disk, at most 64.'),
  storageOption('directIo', flag, 'Write the WAL with direct I/O, bypassing the page cache.'),
  defineOption(
    'storage',
    'pollMicros',
    integer(0, '<µs>'),
    undefined,
    `How long threads busy-poll before they sleep, provided that recent waits were shorter than this. Trades idle CPU time for lower latency. From 0 (disabled) to 10000. Default: ${SERVE_POLL_MICROS}, but 0 with one processor, under a CPU limit, and in an embedded store.`,
  ),
  storageOption(
    'queueBytesMax',
    byteSize,
    'Maximum log bytes waiting to be written to disk. Further writes fail with ERAFT_OVERLOADED.',
  ),
  storageOption('resultsBytesMax', byteSize, 'Maximum bytes of write results waiting to be sent.'),
  storageOption(
    'responsesBytesMax',
    byteSize,
    'Maximum bytes of read results waiting to be sent. Further reads fail with ERAFT_OVERLOADED.',
  ),
  storageOption(
    'flushLogBytes',
    byteSize,
    'The store is flushed to disk at least once per this many log bytes, so that the log can be compacted.',
  ),
  storageOption(
    'readSnapshotsMax',
    positiveInteger,
    'Maximum concurrent scans with `snapshot` within one shard. Cross-shard scans have a separate limit of the same size. One client may use half.',
  ),
  storageOption(
    'readSnapshotIdleMs',
    milliseconds,
    'A scan with `snapshot` expires if its next page is not requested within this time.',
  ),

  replicationOption(
    'proposalBytesMax',
    byteSize,
    'Maximum bytes of pending writes on this node. Further writes fail with ERAFT_OVERLOADED.',
  ),
  replicationOption('readBytesMax', byteSize, 'Maximum bytes of pending reads and scans.'),
  replicationOption(
    'watchersMax',
    positiveInteger,
    'Maximum watches and lock waiters on this node. A watch counts once for each shard that it covers.',
  ),
  replicationOption('waitingBytesMax', byteSize, 'Maximum bytes of requests waiting for a leader to be elected.'),
  replicationOption(
    'forwardFramesMax',
    positiveInteger,
    'Maximum pending client requests that were forwarded to the leader.',
  ),
  replicationOption('peerQueueBytesMax', byteSize, 'Maximum bytes queued for sending to one peer.'),
  replicationOption(
    'inflightBytesMax',
    byteSize,
    'Maximum bytes of unacknowledged append messages to one follower, for each shard.',
  ),
  replicationOption('uncommittedBytesMax', byteSize, 'Maximum bytes of uncommitted log entries.'),
  replicationOption(
    'maxLogBytes',
    bytes(-1),
    'The log is compacted when it exceeds this size. A follower that still needs the discarded entries receives a snapshot. At least four WAL segments, or -1 for no limit.',
  ),
  replicationOption(
    'maxLogEntries',
    integer(-1),
    'The log is compacted when it exceeds this number of entries. -1 for no limit.',
  ),
  replicationOption(
    'trailingLogBytes',
    byteSize,
    'Bytes of the most recent log entries that compaction keeps for lagging followers. At most half of `maxLogBytes`.',
  ),
  replicationOption(
    'catchUpBytesPerSecondMax',
    byteSize,
    'Rate limit for catching up a lagging follower, in log bytes per second. Not applied while the follower is needed for a quorum.',
  ),
  replicationOption(
    'snapshotBytesPerSecondMax',
    byteSize,
    'Rate limit for all outgoing snapshots combined, in bytes per second.',
  ),
  replicationOption('snapshotStreamsMax', positiveInteger, 'Maximum snapshots that are sent concurrently.'),
  replicationOption(
    'applyLagBytesMax',
    byteSize,
    'Committed changes are written to the store when they reach this size, or after `applyIdleMs`.',
  ),
  replicationOption(
    'applyIdleMs',
    milliseconds,
    'Time that committed changes wait in memory before they are written to the store; up to four times as long while 16 or more shards are busy.',
  ),
  replicationOption(
    'replaceAfterMs',
    milliseconds,
    'The shards and the vote of a node that has been unreachable for this long are moved to other nodes. Use the same value on all nodes.',
  ),
  replicationOption(
    'autopilotDelayMs',
    integer(-1, '<ms>'),
    'A learner must be healthy and caught up for this long before it takes over the vote of another node. -1 disables both this promotion and the removal of learners that never caught up. Use the same value on all nodes.',
  ),
  replicationOption(
    'splitAfterMs',
    milliseconds,
    'A shard splits when its load has exceeded the cluster setting `split-load` for this long.',
  ),
  replicationOption(
    'checkIntervalMs',
    integer(0, '<ms>'),
    'The replicas of each shard are compared in the background at least this often. 0 disables these checks. Use the same value on all nodes.',
  ),

  defineOption(
    'server',
    'server',
    choice('auto', 'uws', 'ws'),
    'auto',
    'The HTTP backend: uWebSockets.js, or `ws` on node:http. `auto` uses uWebSockets.js if it is installed and supports the TLS settings.',
  ),
  serverOption(
    'connectionsMax',
    positiveInteger,
    'Maximum open WebSocket connections. Further connections receive HTTP 503.',
  ),
  serverOption(
    'socketsMax',
    positiveInteger,
    'Maximum open connections of all kinds. A further connection replaces the oldest unauthenticated one, or is closed. A low limit on open files lowers this limit too.',
  ),
  serverOption('handshakeMs', milliseconds, 'A new connection must complete its handshake within this time.'),
  serverOption('bytesInFlightMax', byteSize, 'Maximum bytes of pending requests per connection.'),
  serverOption(
    'bytesInFlightTotalMax',
    byteSize,
    'Maximum bytes of pending requests across all connections. One connection may use only as much as remains free.',
  ),
  serverOption(
    'unreadBytesTotalMax',
    byteSize,
    'Maximum bytes of unread responses across all connections. Above it, only small reads proceed, and connections that are not reading are closed.',
  ),
  serverOption(
    'slowReaderMs',
    milliseconds,
    'A connection with over 4 MiB of unread responses is closed unless it reads at least 64 KiB in each period of this length.',
  ),
  serverOption(
    'httpRequestsMax',
    positiveInteger,
    'Maximum concurrent HTTP requests. Further requests receive HTTP 429.',
  ),
  serverOption(
    'watchesMax',
    positiveInteger,
    'Maximum watches and lock waiters per connection. Further ones are queued.',
  ),
  serverOption(
    'httpDownloadsMax',
    positiveInteger,
    'Maximum concurrent scans and snapshot downloads over HTTP. Further requests receive HTTP 429.',
  ),
  serverOption('httpBodyBytesMax', byteSize, 'Maximum body size of an HTTP transaction.'),
  serverOption(
    'idempotencyRetentionMs',
    milliseconds,
    'How long the result of an HTTP write with an `Idempotency-Key` is kept.',
  ),
  serverOption(
    'idempotencyBytesMax',
    byteSize,
    'Size of the table of `Idempotency-Key` results. One user can fill half. Further keys receive HTTP 429.',
  ),
  serverOption('httpWatchesMax', positiveInteger, 'Maximum watches over HTTP. Further requests receive HTTP 429.'),
  serverOption(
    'idleSeconds',
    integer(8, '<seconds>'),
    'A WebSocket connection that is idle for this long is closed. A multiple of 4, up to 960.',
  ),
  serverOption(
    'httpIdleMs',
    milliseconds,
    'An HTTP connection is closed if the client does not read its response for this long. With the `ws` backend, it is also closed if it sends no request for this long.',
  ),
  serverOption(
    'httpRequestMs',
    milliseconds,
    'A complete HTTP request must arrive within this time, or it receives HTTP 408.',
  ),
  serverOption('redisConnectionsMax', positiveInteger, 'Maximum Redis connections. Further connections are rejected.'),
  serverOption(
    'redisBytesTotalMax',
    byteSize,
    'Maximum memory for the requests, unread replies and subscriptions of all Redis clients. Above it, a connection of the user that uses the most is closed.',
  ),
  serverOption('drainMs', milliseconds, 'How long shutdown waits for requests that are in progress.'),
];

/** The options that most deployments need. All others are advanced, and may change between releases. */
export const SUPPORTED_OPTIONS: ReadonlySet<string> = new Set([
  'id',
  'dataDir',
  'mustExist',
  'peers',
  'join',
  'clusterName',
  'auth',
  'rootTokenFile',
  'listen',
  'peerListen',
  'advertise',
  'redisListen',
  'label',
  'insecure',
  'tlsCa',
  'tlsCert',
  'tlsKey',
  'tlsOptional',
  'tlsClientCerts',
  'logLevel',
  'logFormat',
  'cacheBytes',
]);

/** The sections in which `--help` and the reference list the options: first the supported ones, then each group. */
export const OPTION_SECTIONS = [
  { title: 'Supported options', options: OPTIONS.filter(({ name }) => SUPPORTED_OPTIONS.has(name)) },
  ...GROUPS.map((group) => ({
    title: `Advanced ${group} options`,
    options: OPTIONS.filter((option) => option.group === group && !SUPPORTED_OPTIONS.has(option.name)),
  })),
];

/** Converts an option name such as `dataDir` to its flag, `--data-dir`. */
export function flagName(name: string): string {
  return `--${name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}

/** Converts an option name such as `dataDir` to its environment variable, `ERAFT_DATA_DIR`. */
export function environmentVariableName(name: string): string {
  return `ERAFT_${name.replaceAll(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`;
}
