// /metrics in the Prometheus text format. The node and the server keep the counters, and this file reads them at each
// scrape.
import { performance } from 'node:perf_hooks';
import type { Metric } from 'prom-client';
import Registry from 'prom-client/lib/registry.js';
import type { ErrorCode } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { VERSION } from '../base/version.js';
import type { RedisCounts } from '../redis/door.js';
import type { ConnectionCounts } from './connection-hub.js';
import type { HttpCounts } from './http/api.js';
import type { MetricsSnapshot, ServedReplica } from './served.js';
import type { Unread } from './unread.js';

interface Sample {
  readonly value: number;
  readonly labels: Readonly<Record<string, string | number>>;
  readonly metricName?: string;
}

type Stats = NonNullable<MetricsSnapshot['storage']>;
type Kind = 'counter' | 'gauge' | 'histogram';

/**
 * A histogram with non-cumulative counts. `bounds` holds the upper bounds, and `counts` has one more element for the
 * overflow.
 */
interface Buckets {
  readonly bounds: readonly number[];
  readonly counts: readonly number[];
  readonly sum: number;
  readonly count: number;
}

/**
 * A metric for prom-client's registry that gets its samples from a callback. prom-client's own classes store their
 * values.
 */
class ReadMetric {
  readonly name: string;
  readonly help: string;
  readonly type: Kind;
  readonly aggregator = 'sum';
  readonly #read: () => readonly Sample[];

  constructor(name: string, help: string, type: Kind, read: () => readonly Sample[]) {
    this.name = name;
    this.help = help;
    this.type = type;
    this.#read = read;
  }

  get(): Promise<object> {
    const { name, help, type, aggregator } = this;
    return Promise.resolve({ name, help, type, aggregator, values: this.#read() });
  }
}

export interface MetricsSources {
  readonly replica: ServedReplica;
  readonly connections: ConnectionCounts;
  readonly http: HttpCounts;
  readonly redis: RedisCounts | undefined;
  readonly unread: Unread;
  readonly logger: Logger;
}

const ROLES = ['leader', 'follower', 'candidate', 'preCandidate', 'blank', 'unknown', 'removed', 'failed'] as const;
/**
 * These series are exported from the start, because Prometheus cannot detect an increase in the first sample of a
 * series.
 */
const NONE_REJECTED: Partial<Record<ErrorCode, number>> = {
  ERAFT_OVERLOADED: 0,
  ERAFT_UNAVAILABLE: 0,
  ERAFT_DISK_FULL: 0,
};

/** The metrics of one server, in a private registry. */
export class Metrics {
  readonly #registry = new Registry();
  readonly #sources: MetricsSources;
  #now: MetricsSnapshot;

  constructor(sources: MetricsSources) {
    this.#sources = sources;
    this.#now = sources.replica.metrics();
    this.#registry.setDefaultLabels({ replica: String(sources.replica.service.nodeId) });
    this.#registerRaft();
    this.#registerWork();
    this.#registerStorage();
    this.#registerServer();
    this.#registerProcess();
    if (this.#now.tls !== undefined) this.#registerTls();
    if (sources.redis !== undefined) this.#registerRedis(sources.redis);
  }

  /** Renders all metrics from one snapshot of the node's counters. */
  async read(): Promise<{ type: string; text: string }> {
    this.#now = this.#sources.replica.metrics();
    return { type: this.#registry.contentType, text: await this.#registry.metrics() };
  }

  #registerTls(): void {
    this.#gauge(
      'eraft_tls_certificate_expiry_timestamp_seconds',
      'Earliest expiry time in the certificate chain of this node',
      ({ tls }) => Date.parse(tls?.expiresAt ?? '') / 1_000,
    );
    this.#gauge('eraft_tls_reload_failed', '1 while the TLS files cannot be loaded', ({ tls }) => (tls?.problem ? 1 : 0));
    this.#gauge('eraft_tls_plain_connections', 'Inbound connections that do not use TLS', ({ tls }) => tls?.plainConnections ?? 0);
  }

  #registerRaft(): void {
    const role = (): Sample[] =>
      ROLES.map((name) => ({ value: this.#now.role === name ? 1 : 0, labels: { role: name } }));
    this.#add('eraft_role', '1 for the current role of this node, 0 for the other roles', 'gauge', role);
    this.#gauge('eraft_term', 'Raft term', (now) => now.term);
    this.#gauge('eraft_leader_id', 'Node id of the leader, or 0 if no leader is known', (now) => now.leader);
    this.#gauge('eraft_commit_index', 'Last log index known to be committed', (now) => now.commitIndex);
    this.#gauge('eraft_applied_index', 'Last log index applied to the store', (now) => now.appliedIndex);
    this.#gauge('eraft_last_index', 'Last log index', (now) => now.lastIndex);
    this.#gauge('eraft_revision', 'Last revision applied', (now) => now.revision);
    this.#gauge('eraft_shards_held', 'Shards of which this node has a replica', (now) => now.shardsHeld);
    this.#gauge('eraft_shards_led', 'Shards that this node leads', (now) => now.shardsLed);
    this.#gauge(
      'eraft_shards_behind',
      'Shards whose replica on this node has no leader or has not caught up',
      (now) => now.shardsBehind,
    );
    this.#gauge(
      'eraft_shards_leaderless',
      'Shards for which this node has no known leader, if the store has several shards',
      (now) => now.shardsLeaderless,
    );
    this.#counter('eraft_leader_changes_total', 'Leader changes in all shards on this node', (now) => now.leaderChanges);
    const peers = (read: (peer: MetricsSnapshot['peers'][number]) => number) => (): Sample[] =>
      this.#now.peers.map((peer) => ({ value: read(peer), labels: { peer: peer.id } }));
    this.#add(
      'eraft_peer_connected',
      '1 while the peer is connected',
      'gauge',
      peers((p) => (p.connected ? 1 : 0)),
    );
    this.#add(
      'eraft_peer_sent_bytes_total',
      'Bytes sent to the peer',
      'counter',
      peers((p) => p.sentBytes),
    );
    this.#add(
      'eraft_peer_received_bytes_total',
      'Bytes received from the peer',
      'counter',
      peers((p) => p.receivedBytes),
    );
    const dropped = 'Messages to the peer that were dropped because it was disconnected or its queue was full';
    this.#add(
      'eraft_peer_dropped_messages_total',
      dropped,
      'counter',
      peers((p) => p.droppedMessages),
    );
    this.#add(
      'eraft_peer_malformed_frames_total',
      'Malformed frames from the peer',
      'counter',
      peers((p) => p.invalidFrames),
    );
  }

  #registerWork(): void {
    this.#counter('eraft_proposals_total', 'Log entries proposed', (now) => now.proposals);
    this.#counter('eraft_proposed_batches_total', 'Client batches proposed', (now) => now.proposedBatches);
    this.#counter('eraft_proposed_commands_total', 'Commands proposed', (now) => now.proposedCommands);
    this.#counter('eraft_proposed_bytes_total', 'Bytes of proposed log entries', (now) => now.proposedBytes);
    this.#counter('eraft_committed_records_total', 'Log entries committed', (now) => now.committedEntries);
    this.#counter('eraft_applied_records_total', 'Log entries applied', (now) => now.appliedEntries);
    this.#counter('eraft_read_batches_total', 'Read batches', (now) => now.reads);
    this.#counter('eraft_read_keys_total', 'Keys read, excluding scans', (now) => now.readKeys);
    this.#counter('eraft_read_rounds_total', 'ReadIndex rounds that confirmed linearizable reads', (now) => now.readRounds);
    this.#counter('eraft_scan_pages_total', 'Scan pages', (now) => now.scans);
    this.#counter('eraft_forwards_sent_total', 'Frames forwarded to the leader', (now) => now.forwarded);
    this.#counter('eraft_forwards_received_total', 'Frames that other nodes forwarded to this node', (now) => now.forwardsReceived);
    this.#gauge('eraft_proposals_in_flight', 'Proposed batches awaiting a response', (now) => now.proposalsInFlight);
    this.#gauge('eraft_reads_waiting', 'Read batches awaiting a response', (now) => now.readsWaiting);
    this.#gauge('eraft_watchers', 'Watches and lock requests waiting for a change', (now) => now.watchers);
    this.#gauge(
      'eraft_frames_waiting_for_leader',
      'Frames waiting for a leader',
      (now) => now.framesWaitingForLeader,
    );
    this.#gauge('eraft_forwards_pending', 'Forwarded frames awaiting a response', (now) => now.forwardsPending);
    this.#histogram(
      'eraft_commit_duration_seconds',
      'Write latency from proposal to response',
      (now) => now.commitSeconds,
    );
    this.#histogram('eraft_batch_commands', 'Commands per log entry', (now) => now.batchCommands);
    this.#add('eraft_rejected_requests_total', 'Rejected requests, by error code', 'counter', () =>
      this.#rejected(),
    );
  }

  #registerStorage(): void {
    this.#gauge('eraft_log_bytes', 'Bytes of the log on disk', (now) => now.logBytes);
    this.#gauge('eraft_store_bytes', 'Bytes of the store on disk', (now) => now.storeBytes);
    this.#gauge('eraft_snapshot_bytes', 'Bytes of the last complete snapshot', (now) => now.snapshotBytes);
    this.#gauge('eraft_snapshot_index', 'Last log index in the last snapshot, or 0', (now) => now.snapshotIndex);
    this.#gauge('eraft_snapshot_streams', 'Snapshots being sent to followers', (now) => now.snapshotStreams);
    this.#gauge('eraft_snapshot_installing', '1 while a snapshot is being installed', (now) => now.snapshotInstalling);
    this.#counter('eraft_snapshots_made_total', 'Snapshots created', (now) => now.snapshotsMade);
    this.#counter('eraft_snapshots_sent_total', 'Snapshots sent to and accepted by followers', (now) => now.snapshotsSent);
    this.#counter('eraft_snapshots_installed_total', 'Snapshots installed', (now) => now.snapshotsInstalled);
    this.#counter('eraft_snapshot_sent_bytes_total', 'Bytes of snapshots sent', (now) => now.snapshotSentBytes);
    this.#counter(
      'eraft_snapshot_received_bytes_total',
      'Bytes of snapshots received',
      (now) => now.snapshotReceivedBytes,
    );
    this.#gauge('eraft_log_queued_bytes', 'Log bytes that are not yet durable', (now) => now.queuedBytes);
    this.#gauge(
      'eraft_log_damaged',
      '1 while a corrupted log prevents this node from voting',
      (now) => now.logDamaged,
    );
    this.#gauge('eraft_disk_size_bytes', 'Size of the file system that holds the data directory', (now) => now.disk?.bytes);
    this.#gauge('eraft_disk_available_bytes', 'Free space on the file system that holds the data directory', (now) => now.disk?.freeBytes);
    this.#gauge('eraft_disk_full', '1 while writes are rejected because the disk is full', (now) => now.diskFull);
    const pending = 'Time that the current WAL sync has been running, or 0 if none is in progress';
    this.#gauge('eraft_log_sync_pending_seconds', pending, (now) => now.syncPendingSeconds);
    this.#histogram('eraft_log_sync_duration_seconds', 'Duration of WAL syncs', (now) =>
      syncSeconds(now.storage),
    );
    const part = (name: string, help: string, read: (stats: Stats) => number): void =>
      this.#gauge(name, help, ({ storage }) => storage && read(storage));
    part('eraft_log_segments', 'WAL segment files', (stats) => stats.logSegments);
    part(
      'eraft_store_memtable_bytes',
      'Memory used by RocksDB memtables',
      (stats) => stats.storeMemtableBytes,
    );
    part('eraft_store_cache_bytes', 'Memory used by the RocksDB block cache', (stats) => stats.storeCacheBytes);
    part('eraft_store_keys_estimate', 'Estimated number of keys', (stats) => stats.storeKeysEstimate);
    part('eraft_store_compaction_pending_bytes', 'Bytes awaiting RocksDB compaction', (stats) => stats.storeCompactionPendingBytes);
    part('eraft_store_stalled', '1 during a RocksDB write stall', (stats) => (stats.storeStalled ? 1 : 0));
    part('eraft_store_views', 'Open read snapshots of scans', (stats) => stats.storeViews);
  }

  #registerRedis(redis: RedisCounts): void {
    this.#gauge('eraft_redis_connections', 'Open Redis connections', () => redis.connections);
    this.#counter('eraft_redis_connections_opened_total', 'Redis connections opened', () => redis.opened);
    this.#counter('eraft_redis_connections_dropped_total', 'Redis connections closed for exceeding a limit', () => redis.dropped);
    this.#counter('eraft_redis_commands_total', 'Redis commands received', () => redis.commands);
    this.#counter('eraft_redis_errors_total', 'Redis commands answered with an error', () => redis.errors);
    this.#gauge('eraft_redis_subscriptions', 'Subscriptions to channels and patterns', () => redis.subscriptions);
    this.#gauge('eraft_redis_held_bytes', 'Memory used for Redis clients', () => redis.heldBytes);
  }

  #registerServer(): void {
    const { connections: ws, http } = this.#sources;
    this.#gauge('eraft_connections', 'Open WebSocket connections', () => ws.connectionsNow);
    this.#counter('eraft_connections_opened_total', 'WebSocket connections opened', () => ws.opened);
    const slow = 'Connections closed because the client did not read its responses';
    this.#counter('eraft_connections_closed_slow_total', slow, () => ws.closedSlow);
    this.#counter('eraft_connections_paused_total', 'Times that a connection was paused because the client read too slowly', () => ws.paused);
    this.#counter('eraft_client_frames_total', 'Frames received from clients', () => ws.frames);
    this.#gauge('eraft_client_frames_in_flight', 'Client frames awaiting a response', () => ws.framesInFlightNow);
    this.#gauge('eraft_client_in_flight_bytes', 'Bytes of client frames awaiting a response', () => ws.bytesInFlightNow);
    this.#gauge(
      'eraft_client_unread_bytes',
      'Bytes of WebSocket and HTTP responses that clients have not yet read',
      () => this.#sources.unread.bytes,
    );
    this.#counter('eraft_http_requests_total', 'HTTP requests', () => http.requests);
    this.#gauge('eraft_http_requests_in_flight', 'HTTP requests awaiting a response', () => http.inFlightNow);
    this.#counter(
      'eraft_log_lines_dropped_total',
      'Log lines dropped because standard error did not accept them',
      () => this.#sources.logger.dropped ?? 0,
    );
    this.#counter(
      'eraft_log_lines_suppressed_total',
      'Log lines suppressed as repeats',
      () => this.#sources.logger.suppressed ?? 0,
    );
  }

  /** The `process_*` metrics use the standard names of the Prometheus client libraries. */
  #registerProcess(): void {
    const labels = { version: VERSION, nodejs_version: process.versions.node };
    this.#add('eraft_build_info', 'Always 1; the labels give the versions of eraft and Node.js', 'gauge', () => [{ value: 1, labels }]);
    this.#counter(
      'eraft_event_loop_busy_seconds_total',
      'Time in which the event loop was not idle',
      () => performance.eventLoopUtilization().active / 1e3,
    );
    this.#counter(
      'eraft_event_loop_polling_seconds_total',
      'Part of the busy time that the event loop spent busy polling (see pollMicros)',
      (now) => now.busyPollSeconds,
    );
    this.#gauge('process_start_time_seconds', 'Start time of the process, in seconds since the Unix epoch', () => performance.timeOrigin / 1e3);
    this.#gauge('process_resident_memory_bytes', 'Resident memory of the process', () => process.memoryUsage.rss());
    const cpu = (): number => (process.cpuUsage().user + process.cpuUsage().system) / 1e6;
    this.#counter('process_cpu_seconds_total', 'CPU time of the process', cpu);
    this.#gauge('process_open_fds', 'Open file descriptors', (now) => now.files?.open);
    this.#gauge('process_max_fds', 'Maximum number of open file descriptors', (now) => now.files?.max);
  }

  #rejected(): Sample[] {
    const sum = new Map<string, number>(Object.entries({ ...NONE_REJECTED, ...this.#now.rejected }));
    for (const [code, count] of this.#sources.connections.rejected) sum.set(code, (sum.get(code) ?? 0) + count);
    const { rejected } = this.#sources.http;
    if (rejected > 0) sum.set('ERAFT_OVERLOADED', (sum.get('ERAFT_OVERLOADED') ?? 0) + rejected);
    return [...sum].map(([code, value]) => ({ value, labels: { code } }));
  }

  /** Registers a gauge, which has no sample while `read` returns undefined. */
  #gauge(name: string, help: string, read: (now: MetricsSnapshot) => number | undefined): void {
    this.#add(name, help, 'gauge', () => {
      const value = read(this.#now);
      return value === undefined ? [] : [{ value, labels: {} }];
    });
  }

  #counter(name: string, help: string, read: (now: MetricsSnapshot) => number): void {
    this.#add(name, help, 'counter', () => [{ value: read(this.#now), labels: {} }]);
  }

  #histogram(name: string, help: string, read: (now: MetricsSnapshot) => Buckets | undefined): void {
    this.#add(name, help, 'histogram', () => histogramSamples(name, read(this.#now)));
  }

  #add(name: string, help: string, type: Kind, read: () => readonly Sample[]): void {
    // The cast is safe, because `get()` is the only method of `Metric` that the registry calls.
    this.#registry.registerMetric(new ReadMetric(name, help, type, read) as unknown as Metric);
  }
}

function syncSeconds(stats: Stats | undefined): Buckets | undefined {
  if (stats === undefined) return undefined;
  const bounds = stats.syncBucketMicros.map((micros: number) => micros / 1e6);
  return { bounds, counts: stats.syncBuckets, sum: stats.syncMicros / 1e6, count: stats.syncCount };
}

/** Converts the buckets to the cumulative form that Prometheus expects. */
function histogramSamples(name: string, buckets: Buckets | undefined): Sample[] {
  if (buckets === undefined) return [];
  const samples: Sample[] = [];
  let below = 0;
  for (let i = 0; i < buckets.bounds.length; i += 1) {
    below += buckets.counts[i] ?? 0;
    samples.push({ metricName: `${name}_bucket`, value: below, labels: { le: buckets.bounds[i] ?? 0 } });
  }
  samples.push({ metricName: `${name}_bucket`, value: buckets.count, labels: { le: '+Inf' } });
  samples.push({ metricName: `${name}_sum`, value: buckets.sum, labels: {} });
  samples.push({ metricName: `${name}_count`, value: buckets.count, labels: {} });
  return samples;
}
