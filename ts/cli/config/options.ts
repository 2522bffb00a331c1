// Every option of a replica that is run by `eraft serve`: name, kind, default, meaning. docs/configuration.md is checked
// against this table; flags (`--data-dir`), environment (`ERAFT_DATA_DIR`) and file keys (`dataDir`) follow from the name.
import { HOST_TIMES, REPLICA_LIMITS, type ReplicaLimits } from '../../host/options.js';
import { SERVER_LIMITS, type ServerLimits } from '../../server/limits.js';
import { STORAGE_DEFAULTS, type StorageTuning } from '../../storage/options.js';
import { REPEATS_MAX } from '../log-limit.js';
import {
  address,
  bytes,
  choice,
  flag,
  integer,
  type Kind,
  labels,
  milliseconds,
  path,
  peers,
  secret,
  text,
  type Value,
} from './kinds.js';

export type Group = 'replica' | 'logging' | 'storage' | 'replication' | 'server';

export interface Option {
  readonly name: string;
  readonly group: Group;
  readonly kind: Kind;
  /** undefined: none, or it follows from other options; `about` says so. */
  readonly default: Value | undefined;
  readonly about: string;
}

function general(group: Group, name: string, kind: Kind, byDefault: Value | undefined, about: string): Option {
  return { name, group, kind, default: byDefault, about };
}

const limit = integer(1);
const size = bytes(1);

function replica(name: keyof ReplicaLimits, kind: Kind, about: string): Option {
  return { name, group: 'replication', kind, default: REPLICA_LIMITS[name], about };
}

function server(name: keyof ServerLimits, kind: Kind, about: string): Option {
  return { name, group: 'server', kind, default: SERVER_LIMITS[name], about };
}

function storage(name: keyof StorageTuning, kind: Kind, about: string): Option {
  return { name, group: 'storage', kind, default: STORAGE_DEFAULTS[name], about };
}

/** A process of its own may spend what its processors have to spare. A store in the user's process does not, unless told to. */
export const SERVE_POLL_MICROS = 1_000;

export const OPTIONS: readonly Option[] = [
  general('replica', 'id', integer(1, '<id>'), 1, 'The id of this replica in `peers`.'),
  general(
    'replica',
    'dataDir',
    path,
    './eraft-data',
    'The data folder of this replica. Only one process can use it at a time.',
  ),
  general(
    'replica',
    'mustExist',
    flag,
    false,
    'Refuse to start when `dataDir` holds no store, instead of making a new one there.',
  ),
  general(
    'replica',
    'peers',
    peers,
    undefined,
    'The addresses of all replicas of the cluster, including this one. Without it: a single-node store.',
  ),
  general(
    'replica',
    'join',
    text,
    undefined,
    'Join a running cluster: where clients reach it, as host:port,… It is used while `dataDir` is empty. It needs `peerListen`.',
  ),
  general(
    'replica',
    'clusterName',
    text,
    'eraft',
    'Replicas with different names do not form a cluster. It can never be changed.',
  ),
  general('replica', 'auth', flag, false, 'Access control: only users are let in, by their tokens or certificates.'),
  general(
    'replica',
    'rootTokenFile',
    path,
    undefined,
    'With `auth`: a file with at least 32 random characters. Who shows them as a token may do everything at this node.',
  ),
  general('replica', 'rootToken', secret, undefined, 'The same without a file.'),
  general(
    'replica',
    'joinTokenFile',
    path,
    undefined,
    'A file with the token of an administrator, for `join`. Default: the root token.',
  ),
  general('replica', 'joinToken', secret, undefined, 'The same without a file.'),
  general('replica', 'listen', address, '127.0.0.1:2460', 'The address for clients. Port 0: the system chooses one.'),
  general(
    'replica',
    'peerListen',
    address,
    undefined,
    'The address for the other replicas. Default: the address of this replica in `peers`. With it, others can join a single-node store.',
  ),
  general(
    'replica',
    'advertise',
    address,
    undefined,
    'The address that clients are told to connect to. Default: `listen`.',
  ),
  general(
    'replica',
    'redisListen',
    address,
    undefined,
    'The address for clients of Redis, as in 127.0.0.1:6379. Without it, that protocol is off.',
  ),
  general(
    'replica',
    'redisAdvertise',
    address,
    undefined,
    'The address that Redis clients are told by SENTINEL. Default: `redisListen`; for a wildcard, with the host of `advertise`.',
  ),
  general(
    'replica',
    'label',
    labels,
    undefined,
    'Where this node is: `machine=m1`, `zone=a`. The nodes of one shard are on different machines, and in different zones, as far as possible. Give the flag once for each.',
  ),
  general('replica', 'insecure', flag, false, 'Listen beyond loopback even without TLS and access control.'),
  general('replica', 'tlsCa', path, undefined, 'The authorities whose nodes and clients are believed, as a PEM file.'),
  general(
    'replica',
    'tlsCert',
    path,
    undefined,
    'The certificate of this node, as a PEM file. With it, every port speaks TLS. The TLS files are read again when they change.',
  ),
  general('replica', 'tlsKey', path, undefined, 'The private key of `tlsCert`, as a PEM file.'),
  general(
    'replica',
    'tlsOptional',
    flag,
    false,
    'Take connections without TLS too, while a running cluster turns it on.',
  ),
  general('replica', 'tlsRequireClientCert', flag, false, 'Refuse clients without a certificate of `tlsCa`.'),
  general(
    'replica',
    'electionTimeoutMs',
    milliseconds,
    HOST_TIMES.electionTimeoutMs,
    'A replica that hears nothing from a leader for this long, or up to twice as long, tries to become leader.',
  ),
  general(
    'replica',
    'heartbeatIntervalMs',
    milliseconds,
    HOST_TIMES.heartbeatIntervalMs,
    'How often the leader tells the others that it is alive. At most a fifth of `electionTimeoutMs`.',
  ),

  general(
    'logging',
    'logLevel',
    choice('debug', 'info', 'warn', 'error', 'silent'),
    'info',
    'The least important messages to log.',
  ),
  general(
    'logging',
    'logFormat',
    choice('auto', 'text', 'json'),
    'auto',
    'How to write the log to standard error. `auto`: text on a terminal, JSON elsewhere.',
  ),
  general(
    'logging',
    'logRepeatsMax',
    integer(1),
    REPEATS_MAX,
    'Lines with the same message in ten seconds. Further ones are counted. Audit and debug lines have no limit.',
  ),

  storage('cacheBytes', size, 'Memory for data that is read often.'),
  storage(
    'memtableBytes',
    size,
    'Memory for new writes. They go to a file of the store when between half of it and all is used.',
  ),
  storage('compression', choice('lz4', 'zstd', 'none'), "Compression of the store's files."),
  storage('segmentBytes', size, 'Largest size of one log file, at least 8.125 MiB. The first ones are smaller.'),
  storage('tailBytes', size, 'How much of the newest log to keep in memory for slower replicas.'),
  storage('readThreads', limit, 'Threads for reads that need the disk.'),
  storage('directIo', flag, "Write the log without the system's page cache."),
  general(
    'storage',
    'pollMicros',
    integer(0, '<µs>'),
    undefined,
    `Threads look for work this long before they sleep, while it mostly comes that soon: idle processor time buys lower latency. From 0, never, to 10000. Default: ${SERVE_POLL_MICROS}, but 0 with one processor, under a CPU limit, and in an embedded store.`,
  ),
  storage('frameBytesMax', size, 'Log records are written together up to this size.'),
  storage(
    'inlineBytesMax',
    bytes(0),
    'Smaller changes may be written to the store on the JavaScript thread. 0: never.',
  ),
  storage('queueBytesMax', size, 'Log bytes that may wait for the disk. Beyond it: ERAFT_OVERLOADED.'),
  storage('resultsBytesMax', size, 'Results of writes that may wait to be sent.'),
  storage('answersBytesMax', size, 'Results of reads that may wait to be sent. Beyond it: ERAFT_OVERLOADED.'),
  storage(
    'flushLogBytes',
    size,
    'After this much log at the latest, the store saves its memory to disk, so that old log can be deleted.',
  ),
  storage(
    'viewsMax',
    limit,
    'Scans with `snapshot` that may run at the same time within a shard, and as many over several. One client gets half.',
  ),
  storage('viewIdleMs', milliseconds, 'A scan with `snapshot` ends when nobody asks for its next page for this long.'),

  replica(
    'proposalBytesMax',
    size,
    'Unanswered writes that this replica holds, in bytes. Beyond it: ERAFT_OVERLOADED.',
  ),
  replica('proposalFramesMax', limit, 'The same, counted in client batches.'),
  replica(
    'readFramesMax',
    limit,
    'Unanswered reads and scans, counted in client batches. As many again may wait for a revision, or for their client to read its answers.',
  ),
  replica('readBytesMax', size, 'The same, in bytes.'),
  replica(
    'watchersMax',
    limit,
    'Watches and locks that wait for a change on this node. A watch counts once for each shard that it covers.',
  ),
  replica('waitingFramesMax', limit, 'Requests that may wait until there is a leader.'),
  replica('waitingBytesMax', size, 'The same, in bytes.'),
  replica('forwardFramesMax', limit, 'Unanswered requests that were forwarded to the leader.'),
  replica('peerQueueBytesMax', size, 'Bytes that may wait to be sent to one replica.'),
  replica('inflightMessagesMax', limit, 'Unanswered log messages to one follower.'),
  replica('inflightBytesMax', size, 'The same, in bytes.'),
  replica('appendBytesMax', size, 'Log bytes in one message to a follower.'),
  replica('uncommittedBytesMax', size, 'Log bytes that may wait for a majority.'),
  replica(
    'maxLogBytes',
    bytes(-1),
    'When the log is larger, its oldest part is deleted. A replica that still needs it gets a snapshot instead. At least four segments; -1: no limit.',
  ),
  replica('maxLogEntries', integer(-1), 'The same, counted in records. -1: no limit.'),
  replica(
    'trailingLogBytes',
    size,
    'How much of the newest log to keep for slower replicas when the rest is deleted. At most half of `maxLogBytes`.',
  ),
  replica(
    'catchUpBytesPerSecondMax',
    size,
    'How fast a replica that is far behind may catch up, in log bytes per second. No limit while a majority needs it.',
  ),
  replica('snapshotBytesPerSecondMax', size, 'How fast snapshots are sent, all together.'),
  replica('snapshotStreamsMax', limit, 'Snapshots that may be sent at the same time.'),
  replica('applyLagBytesMax', size, 'Changes are written to the store when they reach this size …'),
  replica('applyIdleMs', milliseconds, '… or when the oldest has waited this long.'),
  replica(
    'spareMs',
    integer(0, '<ms>'),
    'Followers that a majority does not need get writes this much later, many at once; with the next heartbeat at the latest. 0: no delay.',
  ),
  replica(
    'replaceAfterMs',
    milliseconds,
    'The shards of a node that has been away this long go to other nodes. Set it alike on all nodes.',
  ),
  replica('splitAfterMs', milliseconds, 'A shard splits when its load has been over the limit for this long.'),

  general(
    'server',
    'server',
    choice('auto', 'uws', 'ws'),
    'auto',
    'The web server: uWebSockets.js, or `ws` on node:http. `auto`: uWebSockets.js if it is installed.',
  ),
  server('connectionsMax', limit, 'Open WebSocket connections. Beyond it: HTTP 503.'),
  server(
    'socketsMax',
    limit,
    'Open connections of every kind. Further ones are closed at once. eraft keeps a quarter of the files that the system allows for itself.',
  ),
  server('handshakeMs', milliseconds, 'A new connection must introduce itself within this time.'),
  server('framesInFlightMax', limit, 'Unanswered requests of one connection. Beyond it: ERAFT_OVERLOADED.'),
  server('bytesInFlightMax', size, 'The same, in bytes.'),
  server(
    'bytesInFlightTotalMax',
    size,
    'The same for all connections together. Each may have as much as is left free.',
  ),
  server(
    'unreadBytesTotalMax',
    size,
    'Unread answers of all connections together. Beyond it, all but small reads wait, and connections that do not read are closed.',
  ),
  server('pauseBytes', size, 'Unread answers that make a connection wait.'),
  server('bufferedBytesMax', size, 'Unread answers that close a connection.'),
  server('pausedBytesMax', size, 'Requests kept for a connection that waits.'),
  server('slowReaderMs', milliseconds, 'A waiting connection reads `slowReaderBytes` in each such time, or is closed.'),
  server('slowReaderBytes', size, 'See `slowReaderMs`.'),
  server('httpRequestsMax', limit, 'HTTP requests that are answered at the same time. Beyond it: HTTP 429.'),
  server('watchesMax', limit, 'Watches and waiting locks of one connection. Further ones wait for a place.'),
  server(
    'httpDownloadsMax',
    limit,
    'Scans and snapshots that are sent over HTTP at the same time. Beyond it: HTTP 429.',
  ),
  server('httpBodyBytesMax', size, 'The largest body of an HTTP transaction.'),
  server('httpWatchesMax', limit, 'Watches over HTTP. Beyond it: HTTP 429.'),
  server(
    'idleSeconds',
    integer(8, '<seconds>'),
    'A WebSocket connection that is silent for this long is closed. A multiple of 4, up to 960.',
  ),
  server(
    'httpIdleMs',
    milliseconds,
    'An HTTP connection is closed when the client does not read its answer for this long, or, with `ws`, asks for nothing.',
  ),
  server('httpRequestMs', milliseconds, 'A whole HTTP request must arrive within this time. Beyond it: HTTP 408.'),
  server('redisConnectionsMax', limit, 'Connections of Redis clients. One more is refused.'),
  server(
    'redisBytesTotalMax',
    size,
    'Requests, unread replies and subscriptions of all Redis clients. Beyond it, the connection that holds most is closed.',
  ),
  server('drainMs', milliseconds, 'When stopping: how long to wait for requests that are still being answered.'),
];

/** `dataDir` to `--data-dir`. */
export function flagOf(name: string): string {
  return `--${name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}

/** `dataDir` to `ERAFT_DATA_DIR`. */
export function variableOf(name: string): string {
  return `ERAFT_${name.replaceAll(/[A-Z]/g, (letter) => `_${letter}`).toUpperCase()}`;
}
