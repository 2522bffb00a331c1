// /metrics in the Prometheus text format. The node (Raft and storage) and the server (its client-facing listeners) keep
// the counters, and this file reads them at each scrape. A *frame* is one message of eraft's binary protocol.
import { performance } from 'node:perf_hooks';
import type { ErrorCode } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import { VERSION } from '../base/version.js';
import type { HistogramSnapshot } from '../kv/status/metrics.js';
import type { HttpStats } from './http/api.js';
import type { MetricsSnapshot, ServedNode } from './node-interface.js';
import type { RedisStats } from './redis/server.js';
import type { ResponseMemory } from './response-memory.js';
import type { ConnectionStats } from './websocket/connection-hub.js';

interface Sample {
  readonly value: number;
  readonly labels: Readonly<Record<string, string | number>>;
  /** Overrides the metric's name, for the `_bucket`, `_sum` and `_count` series of a histogram. */
  readonly metricName?: string;
}

type StorageStats = NonNullable<MetricsSnapshot['storage']>;
type MetricType = 'counter' | 'gauge' | 'histogram';

interface Metric {
  readonly name: string;
  /** One line without backslashes, because it is not escaped. */
  readonly help: string;
  readonly type: MetricType;
  readonly read: () => readonly Sample[];
}

export interface MetricsSources {
  readonly node: ServedNode;
  readonly connections: ConnectionStats;
  readonly http: HttpStats;
  readonly redis: RedisStats | undefined;
  readonly responseMemory: ResponseMemory;
  readonly logger: Logger;
}

/**
 * The Raft roles, and the states in which a node does not take part in Raft. An `uninitialized` node is new and has yet
 * to confirm its identity. `identityMismatch` means that the cluster knows another data directory under its id.
 */
const ROLES = [
  'leader',
  'follower',
  'candidate',
  'preCandidate',
  'uninitialized',
  'identityMismatch',
  'removed',
  'failed',
] as const;
/**
 * Rejection counts that are exported as 0 before the first rejection. Otherwise the series would start at 1, and
 * Prometheus would not see that first increase.
 */
const INITIAL_REJECTIONS: Partial<Record<ErrorCode, number>> = {
  ERAFT_OVERLOADED: 0,
  ERAFT_UNAVAILABLE: 0,
  ERAFT_DISK_FULL: 0,
};

/** The metrics of one server. */
export class Metrics {
  readonly #metrics: Metric[] = [];
  readonly #nodeId: number;
  readonly #sources: MetricsSources;
  /** The node's counters at the latest scrape. The callbacks below receive them as their argument. */
  #nodeMetrics: MetricsSnapshot;

  constructor(sources: MetricsSources) {
    this.#sources = sources;
    this.#nodeMetrics = sources.node.metrics();
    this.#nodeId = sources.node.service.nodeId;
    this.#registerRaft();
    this.#registerConsistency();
    this.#registerRequests();
    this.#registerStorage();
    this.#registerServer();
    this.#registerProcess();
    if (this.#nodeMetrics.tls !== undefined) this.#registerTls();
    if (sources.redis !== undefined) this.#registerRedis(sources.redis);
  }

  /** Renders all metrics from one reading of the node's counters. */
  read(): string {
    this.#nodeMetrics = this.#sources.node.metrics();
    return this.#metrics.map((metric) => formatMetric(metric, this.#nodeId)).join('\n');
  }

  /** Every node reports on all shards, so that a mismatch is visible even while the affected node is down. */
  #registerConsistency(): void {
    const mismatches = () => this.#nodeMetrics.consistency.mismatches;
    this.#gauge('eraft_shards_inconsistent', 'Shards whose replicas have different data', () => mismatches().length);
    this.#add('eraft_replica_diverged', '1 for each replica that disagrees with a quorum of its shard', 'gauge', () =>
      mismatches().flatMap(({ shard, diverged }) =>
        diverged.map((node) => ({ value: 1, labels: { shard, replica_node: node } })),
      ),
    );
    this.#add('eraft_shard_disputed', '1 for each shard in which no quorum of replicas agrees', 'gauge', () =>
      mismatches().flatMap(({ shard, isDisputed }) => (isDisputed ? [{ value: 1, labels: { shard } }] : [])),
    );
    this.#gauge(
      'eraft_consistency_checked_timestamp_seconds',
      'Time since which all replicas of all shards have been compared, or 0 if they never were',
      ({ consistency }) => (consistency.checkedAtMs ?? 0) / 1e3,
    );
    this.#gauge(
      'eraft_consistency_check_interval_seconds',
      'Interval of the background consistency checks, or 0 if they are disabled',
      ({ consistency }) => consistency.intervalMs / 1e3,
    );
  }

  #registerTls(): void {
    this.#gauge(
      'eraft_tls_certificate_expiry_timestamp_seconds',
      'Earliest expiry time in the certificate chain of this node',
      ({ tls }) => Date.parse(tls?.expiresAt ?? '') / 1_000,
    );
    this.#gauge('eraft_tls_reload_failed', '1 while the TLS files cannot be loaded', ({ tls }) =>
      tls?.problem ? 1 : 0,
    );
    this.#gauge(
      'eraft_tls_plain_connections',
      'Inbound connections that do not use TLS',
      ({ tls }) => tls?.plainConnections ?? 0,
    );
  }

  /**
   * A node runs many Raft groups. The role, term, leader and indexes here are those of the meta group, which stores the
   * cluster's metadata.
   */
  #registerRaft(): void {
    const roleSamples = (): Sample[] =>
      ROLES.map((name) => ({ value: this.#nodeMetrics.role === name ? 1 : 0, labels: { role: name } }));
    this.#add('eraft_role', '1 for the current role of this node, 0 for the other roles', 'gauge', roleSamples);
    this.#gauge('eraft_term', 'Raft term', (metrics) => metrics.term);
    this.#gauge('eraft_leader_id', 'Node id of the leader, or 0 if no leader is known', (metrics) => metrics.leader);
    this.#gauge('eraft_commit_index', 'Last log index known to be committed', (metrics) => metrics.commitIndex);
    this.#gauge('eraft_applied_index', 'Last log index applied to the store', (metrics) => metrics.appliedIndex);
    this.#gauge('eraft_last_index', 'Last log index', (metrics) => metrics.lastIndex);
    this.#gauge('eraft_revision', 'Last revision applied', (metrics) => metrics.revision);
    this.#gauge('eraft_shard_replicas', 'Shards of which this node has a replica', (metrics) => metrics.shardReplicas);
    this.#gauge('eraft_shards_led', 'Shards that this node leads', (metrics) => metrics.shardsLed);
    this.#gauge(
      'eraft_shards_behind',
      'Shards whose replica on this node has no leader or has not caught up',
      (metrics) => metrics.shardsBehind,
    );
    this.#gauge(
      'eraft_shards_leaderless',
      'Shards for which this node has no known leader, if the store has several shards',
      (metrics) => metrics.shardsLeaderless,
    );
    this.#counter(
      'eraft_leader_changes_total',
      'Leader changes in all shards on this node',
      (metrics) => metrics.leaderChanges,
    );
    const perPeer = (read: (peer: MetricsSnapshot['peers'][number]) => number) => (): Sample[] =>
      this.#nodeMetrics.peers.map((peer) => ({ value: read(peer), labels: { peer: peer.id } }));
    this.#add(
      'eraft_peer_connected',
      '1 while the peer is connected',
      'gauge',
      perPeer((peer) => (peer.connected ? 1 : 0)),
    );
    this.#add(
      'eraft_peer_sent_bytes_total',
      'Bytes sent to the peer',
      'counter',
      perPeer((peer) => peer.sentBytes),
    );
    this.#add(
      'eraft_peer_received_bytes_total',
      'Bytes received from the peer',
      'counter',
      perPeer((peer) => peer.receivedBytes),
    );
    const droppedHelp = 'Messages to the peer that were dropped because it was disconnected or its queue was full';
    this.#add(
      'eraft_peer_dropped_messages_total',
      droppedHelp,
      'counter',
      perPeer((peer) => peer.droppedMessages),
    );
    this.#add(
      'eraft_peer_malformed_frames_total',
      'Malformed frames from the peer',
      'counter',
      perPeer((peer) => peer.invalidFrames),
    );
  }

  #registerRequests(): void {
    this.#counter('eraft_proposals_total', 'Log entries proposed', (metrics) => metrics.proposals);
    this.#counter('eraft_proposed_batches_total', 'Client batches proposed', (metrics) => metrics.proposedBatches);
    this.#counter('eraft_proposed_commands_total', 'Commands proposed', (metrics) => metrics.proposedCommands);
    this.#counter('eraft_proposed_bytes_total', 'Bytes of proposed log entries', (metrics) => metrics.proposedBytes);
    this.#counter('eraft_committed_entries_total', 'Log entries committed', (metrics) => metrics.committedEntries);
    this.#counter('eraft_applied_entries_total', 'Log entries applied', (metrics) => metrics.appliedEntries);
    this.#counter('eraft_read_batches_total', 'Read batches', (metrics) => metrics.reads);
    this.#counter('eraft_read_keys_total', 'Keys read, excluding scans', (metrics) => metrics.readKeys);
    this.#counter(
      'eraft_read_index_rounds_total',
      'ReadIndex rounds that confirmed linearizable reads',
      (metrics) => metrics.readIndexRounds,
    );
    this.#counter('eraft_scan_pages_total', 'Scan pages', (metrics) => metrics.scans);
    this.#counter('eraft_forwards_sent_total', 'Frames forwarded to the leader', (metrics) => metrics.forwarded);
    this.#counter(
      'eraft_forwards_received_total',
      'Frames that other nodes forwarded to this node',
      (metrics) => metrics.forwardsReceived,
    );
    this.#gauge(
      'eraft_proposals_in_flight',
      'Proposed batches awaiting a response',
      (metrics) => metrics.proposalsInFlight,
    );
    this.#gauge('eraft_reads_waiting', 'Read batches awaiting a response', (metrics) => metrics.readsWaiting);
    this.#gauge('eraft_watchers', 'Watches and lock requests waiting for a change', (metrics) => metrics.watchers);
    this.#gauge(
      'eraft_frames_waiting_for_leader',
      'Frames waiting for a leader',
      (metrics) => metrics.framesWaitingForLeader,
    );
    this.#gauge('eraft_forwards_pending', 'Forwarded frames awaiting a response', (metrics) => metrics.forwardsPending);
    this.#histogram(
      'eraft_commit_duration_seconds',
      'Write latency from proposal to response',
      (metrics) => metrics.commitSeconds,
    );
    this.#histogram('eraft_batch_commands', 'Commands per log entry', (metrics) => metrics.batchCommands);
    this.#add('eraft_rejected_requests_total', 'Rejected requests, by error code', 'counter', () =>
      this.#rejectionSamples(),
    );
  }

  /** The *log* is the Raft log in the WAL, and the *store* is the RocksDB database with the key-value state. */
  #registerStorage(): void {
    this.#gauge('eraft_log_bytes', 'Bytes of the log on disk', (metrics) => metrics.logBytes);
    this.#gauge('eraft_store_bytes', 'Bytes of the store on disk', (metrics) => metrics.storeBytes);
    this.#gauge('eraft_snapshot_bytes', 'Bytes of the last complete snapshot', (metrics) => metrics.snapshotBytes);
    this.#gauge(
      'eraft_snapshot_index',
      'Last log index in the last snapshot, or 0',
      (metrics) => metrics.snapshotIndex,
    );
    this.#gauge('eraft_snapshot_streams', 'Snapshots being sent to followers', (metrics) => metrics.snapshotStreams);
    this.#gauge(
      'eraft_snapshot_installing',
      '1 while a snapshot is being installed',
      (metrics) => metrics.snapshotInstalling,
    );
    this.#counter('eraft_snapshots_created_total', 'Snapshots created', (metrics) => metrics.snapshotsCreated);
    this.#counter(
      'eraft_snapshots_sent_total',
      'Snapshots sent to and accepted by followers',
      (metrics) => metrics.snapshotsSent,
    );
    this.#counter('eraft_snapshots_installed_total', 'Snapshots installed', (metrics) => metrics.snapshotsInstalled);
    this.#counter('eraft_snapshot_sent_bytes_total', 'Bytes of snapshots sent', (metrics) => metrics.snapshotSentBytes);
    this.#counter(
      'eraft_snapshot_received_bytes_total',
      'Bytes of snapshots received',
      (metrics) => metrics.snapshotReceivedBytes,
    );
    this.#gauge('eraft_log_queued_bytes', 'Log bytes that are not yet durable', (metrics) => metrics.queuedBytes);
    this.#gauge(
      'eraft_log_damaged',
      '1 while a corrupted log prevents this node from voting',
      (metrics) => metrics.logDamaged,
    );
    this.#gauge(
      'eraft_disk_size_bytes',
      'Size of the file system that holds the data directory',
      (metrics) => metrics.disk?.bytes,
    );
    this.#gauge(
      'eraft_disk_available_bytes',
      'Free space on the file system that holds the data directory',
      (metrics) => metrics.disk?.freeBytes,
    );
    this.#gauge(
      'eraft_disk_full',
      '1 while writes are rejected because the disk is full',
      (metrics) => metrics.diskFull,
    );
    const syncPendingHelp = 'Time that the current WAL sync has been running, or 0 if none is in progress';
    this.#gauge('eraft_log_sync_pending_seconds', syncPendingHelp, (metrics) => metrics.syncPendingSeconds);
    this.#histogram('eraft_log_sync_duration_seconds', 'Duration of WAL syncs', (metrics) =>
      syncDurationBuckets(metrics.storage),
    );
    const storageGauge = (name: string, help: string, read: (stats: StorageStats) => number): void =>
      this.#gauge(name, help, ({ storage }) => storage && read(storage));
    storageGauge('eraft_log_segments', 'WAL segment files', (stats) => stats.logSegments);
    storageGauge('eraft_store_memtable_bytes', 'Memory used by RocksDB memtables', (stats) => stats.storeMemtableBytes);
    storageGauge('eraft_store_cache_bytes', 'Memory used by the RocksDB block cache', (stats) => stats.storeCacheBytes);
    storageGauge('eraft_store_keys_estimate', 'Estimated number of keys', (stats) => stats.storeKeysEstimate);
    storageGauge(
      'eraft_store_compaction_pending_bytes',
      'Bytes awaiting RocksDB compaction',
      (stats) => stats.storeCompactionPendingBytes,
    );
    storageGauge('eraft_store_stalled', '1 during a RocksDB write stall', (stats) => (stats.storeStalled ? 1 : 0));
    storageGauge('eraft_store_read_snapshots', 'Open read snapshots of scans', (stats) => stats.storeReadSnapshots);
  }

  #registerRedis(redis: RedisStats): void {
    this.#gauge('eraft_redis_connections', 'Open Redis connections', () => redis.connections);
    this.#counter('eraft_redis_connections_opened_total', 'Redis connections opened', () => redis.opened);
    this.#counter(
      'eraft_redis_connections_dropped_total',
      'Redis connections closed for exceeding a limit',
      () => redis.dropped,
    );
    this.#counter('eraft_redis_commands_total', 'Redis commands received', () => redis.commands);
    this.#counter('eraft_redis_errors_total', 'Redis commands answered with an error', () => redis.errors);
    this.#gauge('eraft_redis_subscriptions', 'Subscriptions to channels and patterns', () => redis.subscriptions);
    this.#gauge('eraft_redis_memory_bytes', 'Memory used for Redis clients', () => redis.memoryBytes);
  }

  #registerServer(): void {
    const { connections, http } = this.#sources;
    this.#gauge('eraft_connections', 'Open WebSocket connections', () => connections.openConnections);
    this.#counter('eraft_connections_opened_total', 'WebSocket connections opened', () => connections.opened);
    const closedSlowHelp = 'Connections closed because the client did not read its responses';
    this.#counter('eraft_connections_closed_slow_total', closedSlowHelp, () => connections.closedSlow);
    this.#counter(
      'eraft_connections_paused_total',
      'Times that a connection was paused because the client read too slowly',
      () => connections.paused,
    );
    this.#counter('eraft_client_frames_total', 'Frames received from clients', () => connections.frames);
    this.#gauge('eraft_client_frames_in_flight', 'Client frames awaiting a response', () => connections.framesInFlight);
    this.#gauge(
      'eraft_client_in_flight_bytes',
      'Bytes of client frames awaiting a response',
      () => connections.bytesInFlight,
    );
    this.#gauge(
      'eraft_client_unread_bytes',
      'Bytes of WebSocket and HTTP responses that clients have not yet read',
      () => this.#sources.responseMemory.usedBytes,
    );
    this.#counter('eraft_http_requests_total', 'HTTP requests', () => http.requests);
    this.#gauge('eraft_http_requests_in_flight', 'HTTP requests awaiting a response', () => http.inFlight);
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
    this.#add('eraft_build_info', 'Always 1; the labels give the versions of eraft and Node.js', 'gauge', () => [
      { value: 1, labels },
    ]);
    this.#counter(
      'eraft_event_loop_busy_seconds_total',
      'Time in which the event loop was not idle',
      () => performance.eventLoopUtilization().active / 1e3,
    );
    this.#counter(
      'eraft_event_loop_polling_seconds_total',
      'Part of the busy time that the event loop spent busy polling (see pollMicros)',
      (metrics) => metrics.busyPollSeconds,
    );
    this.#gauge(
      'process_start_time_seconds',
      'Start time of the process, in seconds since the Unix epoch',
      () => performance.timeOrigin / 1e3,
    );
    this.#gauge('process_resident_memory_bytes', 'Resident memory of the process', () => process.memoryUsage.rss());
    const cpuSeconds = (): number => (process.cpuUsage().user + process.cpuUsage().system) / 1e6;
    this.#counter('process_cpu_seconds_total', 'CPU time of the process', cpuSeconds);
    this.#gauge('process_open_fds', 'Open file descriptors', (metrics) => metrics.files?.open);
    this.#gauge('process_max_fds', 'Maximum number of open file descriptors', (metrics) => metrics.files?.max);
  }

  #rejectionSamples(): Sample[] {
    const countsByCode = new Map<string, number>(
      Object.entries({ ...INITIAL_REJECTIONS, ...this.#nodeMetrics.rejected }),
    );
    for (const [code, count] of this.#sources.connections.rejected)
      countsByCode.set(code, (countsByCode.get(code) ?? 0) + count);
    // `http.rejected` counts only responses with status 429, which corresponds to ERAFT_OVERLOADED.
    const { rejected } = this.#sources.http;
    if (rejected > 0) countsByCode.set('ERAFT_OVERLOADED', (countsByCode.get('ERAFT_OVERLOADED') ?? 0) + rejected);
    return [...countsByCode].map(([code, value]) => ({ value, labels: { code } }));
  }

  /** Registers a gauge, which has no sample while `read` returns undefined. */
  #gauge(name: string, help: string, read: (metrics: MetricsSnapshot) => number | undefined): void {
    this.#add(name, help, 'gauge', () => {
      const value = read(this.#nodeMetrics);
      return value === undefined ? [] : [{ value, labels: {} }];
    });
  }

  #counter(name: string, help: string, read: (metrics: MetricsSnapshot) => number): void {
    this.#add(name, help, 'counter', () => [{ value: read(this.#nodeMetrics), labels: {} }]);
  }

  #histogram(name: string, help: string, read: (metrics: MetricsSnapshot) => HistogramSnapshot | undefined): void {
    this.#add(name, help, 'histogram', () => histogramSamples(name, read(this.#nodeMetrics)));
  }

  /** Registers a metric with any number of samples, such as one per label value. */
  #add(name: string, help: string, type: MetricType, read: () => readonly Sample[]): void {
    this.#metrics.push({ name, help, type, read });
  }
}

/** Renders a metric in the text exposition format, with a `node` label on each sample. */
function formatMetric({ name, help, type, read }: Metric, node: number): string {
  const lines = read().map(({ metricName = name, labels, value }) => {
    const pairs = Object.entries({ ...labels, node }).map(([label, text]) => `${label}="${escapeLabel(String(text))}"`);
    return `${metricName}{${pairs.join(',')}} ${String(value).replace('Infinity', value > 0 ? '+Inf' : 'Inf')}\n`;
  });
  return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${lines.join('')}`;
}

function escapeLabel(text: string): string {
  return text.replaceAll(/["\\]/g, '\\$&').replaceAll('\n', '\\n');
}

function syncDurationBuckets(stats: StorageStats | undefined): HistogramSnapshot | undefined {
  if (stats === undefined) return undefined;
  const bounds = stats.syncBucketMicros.map((micros: number) => micros / 1e6);
  return { bounds, counts: stats.syncBuckets, sum: stats.syncMicros / 1e6, count: stats.syncCount };
}

/** Converts the buckets to the cumulative form that Prometheus expects. */
function histogramSamples(name: string, buckets: HistogramSnapshot | undefined): Sample[] {
  if (buckets === undefined) return [];
  const samples: Sample[] = [];
  let cumulative = 0;
  for (let i = 0; i < buckets.bounds.length; i += 1) {
    cumulative += buckets.counts[i] ?? 0;
    samples.push({ metricName: `${name}_bucket`, value: cumulative, labels: { le: buckets.bounds[i] ?? 0 } });
  }
  samples.push({ metricName: `${name}_bucket`, value: buckets.count, labels: { le: '+Inf' } });
  samples.push({ metricName: `${name}_sum`, value: buckets.sum, labels: {} });
  samples.push({ metricName: `${name}_count`, value: buckets.count, labels: {} });
  return samples;
}
