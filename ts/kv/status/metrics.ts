import type { ErrorCode } from '../../base/errors.js';
import type { SnapshotCounts } from '../../multiraft/snapshot/manager.js';
import type { Vitals } from '../../proto/vitals.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { StorageStats } from '../../storage/index.js';
import type { TlsStatus } from '../../tls/status.js';

export interface HistogramSnapshot {
  /** Upper bounds, ascending. */
  readonly bounds: readonly number[];
  /**
   * The number of observations in each bucket, not cumulative. Has one more element than `bounds`, for the overflow
   * bucket.
   */
  readonly counts: readonly number[];
  readonly sum: number;
  readonly count: number;
}

/** A histogram with fixed buckets. Recording an observation does not allocate. */
export class Histogram {
  readonly #bounds: readonly number[];
  readonly #counts: number[];
  #sum = 0;
  #count = 0;

  constructor(bounds: readonly number[]) {
    this.#bounds = bounds;
    this.#counts = new Array<number>(bounds.length + 1).fill(0);
  }

  observe(value: number): void {
    let bucket = 0;
    while (bucket < this.#bounds.length && value > (this.#bounds[bucket] ?? 0)) bucket++;
    this.#counts[bucket] = (this.#counts[bucket] ?? 0) + 1;
    this.#sum += value;
    this.#count++;
  }

  snapshot(): HistogramSnapshot {
    return { bounds: this.#bounds, counts: [...this.#counts], sum: this.#sum, count: this.#count };
  }
}

/** From 100 µs to 10 s. */
const SECONDS_BOUNDS: readonly number[] = [
  0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10,
];

/** From 1 to 16,384. */
const COUNT_BOUNDS: readonly number[] = Array.from({ length: 15 }, (_, i) => 2 ** i);

/** The cumulative counters of the service. */
export class Counters {
  proposals = 0;
  proposedBatches = 0;
  proposedCommands = 0;
  proposedBytes = 0;
  leaderChanges = 0;
  reads = 0;
  readKeys = 0;
  readIndexRounds = 0;
  scans = 0;
  forwarded = 0;
  forwardsReceived = 0;
  readonly rejected: Partial<Record<ErrorCode, number>> = {};
  readonly commitSeconds = new Histogram(SECONDS_BOUNDS);
  readonly batchCommands = new Histogram(COUNT_BOUNDS);

  countRejection(code: ErrorCode): void {
    this.rejected[code] = (this.rejected[code] ?? 0) + 1;
  }
}

export interface PeerMetrics {
  readonly id: ReplicaId;
  readonly connected: boolean;
  readonly sentFrames: number;
  readonly sentBytes: number;
  readonly receivedFrames: number;
  readonly receivedBytes: number;
  readonly droppedMessages: number;
  readonly invalidFrames: number;
  readonly refused: number;
}

/**
 * A point-in-time copy of a node's metrics. Fields are gauges unless they are documented as cumulative. The role, term,
 * leader, indexes and revision are those of the meta group, the Raft group to which all nodes belong.
 */
export interface MetricsSnapshot extends SnapshotCounts, Pick<Vitals, 'files' | 'disk'> {
  readonly role: string;
  readonly term: number;
  readonly leader: ReplicaId;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly lastIndex: number;
  readonly revision: number;
  /** The number of shards that have an initialized replica on this node. */
  readonly shardReplicas: number;
  readonly shardsLed: number;
  /** The number of local replicas that have no known leader or lag behind it. */
  readonly shardsBehind: number;
  /** The number of local shards that have no known leader. Zero until the store is first split. */
  readonly shardsLeaderless: number;
  readonly logBytes: number;
  readonly storeBytes: number;
  readonly queuedBytes: number;
  readonly diskFull: 0 | 1;
  /** One while the node is repairing a corrupt log and does not vote. */
  readonly logDamaged: 0 | 1;
  /** How long the WAL fsync in progress has been running. */
  readonly syncPendingSeconds: number;
  /** Cumulative: the time that the event loop has spent spinning instead of sleeping. */
  readonly busyPollSeconds: number;
  /**
   * Cumulative: the log entries proposed on this node. The next three fields count their batches, commands and bytes.
   */
  readonly proposals: number;
  readonly proposedBatches: number;
  readonly proposedCommands: number;
  readonly proposedBytes: number;
  /** Cumulative since the process started, as are the following counts up to `rejected`. */
  readonly committedEntries: number;
  readonly appliedEntries: number;
  readonly leaderChanges: number;
  readonly reads: number;
  readonly readKeys: number;
  /** The number of ReadIndex requests. Each confirms a batch of linearizable reads. */
  readonly readIndexRounds: number;
  readonly scans: number;
  readonly forwarded: number;
  readonly forwardsReceived: number;
  readonly rejected: Readonly<Partial<Record<ErrorCode, number>>>;
  readonly proposalsInFlight: number;
  /**
   * The two-phase commit steps of cross-shard transactions in flight. The transactions themselves count in
   * `proposalsInFlight`.
   */
  readonly txnStepsInFlight: number;
  readonly readsWaiting: number;
  /** The watches and lock waiters on this node. A watch counts once for each of its shards. */
  readonly watchers: number;
  readonly framesWaitingForLeader: number;
  readonly forwardsPending: number;
  /** The latency from proposal to response. */
  readonly commitSeconds: HistogramSnapshot;
  /** The number of commands per log entry. */
  readonly batchCommands: HistogramSnapshot;
  readonly peers: readonly PeerMetrics[];
  /** Absent without TLS. */
  readonly tls?: TlsStatus;
  readonly storage: StorageStats | undefined;
}

/** The gauges that count the service's pending requests. */
export type Gauges = Pick<
  MetricsSnapshot,
  'proposalsInFlight' | 'txnStepsInFlight' | 'readsWaiting' | 'watchers' | 'framesWaitingForLeader' | 'forwardsPending'
>;
