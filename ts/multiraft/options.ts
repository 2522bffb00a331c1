import { assertSetting } from '../base/known-options.js';
import { KiB, LIMITS, MiB } from '../base/limits.js';
import { RECORD_HEADER_BYTES } from '../storage/index.js';

/**
 * The resource limits and delays of one node. Each can be configured. Requests that would exceed a limit are rejected.
 * A frame is one network message, and a client's frame may carry many commands. An append is a Raft AppendEntries
 * message. Sizes are in bytes.
 */
export interface NodeLimits {
  /** The total size of the write frames that this node has proposed to Raft and not yet answered. Default: 64 MiB. */
  readonly proposalBytesMax: number;
  /** The number of write frames that this node has proposed to Raft and not yet answered. Default: 65,536. */
  readonly proposalFramesMax: number;
  /**
   * The number of read and scan frames that are waiting for a leadership check (ReadIndex), for entries to be applied,
   * or for the disk. Default: 65,536.
   */
  readonly readFramesMax: number;
  /** The total size of the waiting read and scan frames. Default: 64 MiB. */
  readonly readBytesMax: number;
  /**
   * The number of waiting requests that watch keys or try to acquire a lock. A watch counts once for each shard on this
   * node that it covers. Default: 65,536.
   */
  readonly watchersMax: number;
  /** The number of request frames that wait for a leader to be known. Default: 16,384. */
  readonly waitingFramesMax: number;
  /** The total size of the request frames that wait for a leader to be known. Default: 16 MiB. */
  readonly waitingBytesMax: number;
  /** The number of request frames that were forwarded to the leader and have no response yet. Default: 65,536. */
  readonly forwardFramesMax: number;
  /** The size of the send queue to one peer. Default: 64 MiB. */
  readonly peerQueueBytesMax: number;
  /** The number of appends in flight to one follower. Default: 256. */
  readonly inflightMessagesMax: number;
  /** The total size of the appends in flight to one follower. Default: 32 MiB. */
  readonly inflightBytesMax: number;
  /** The size of the entries in one append. Default: 1 MiB. */
  readonly appendBytesMax: number;
  /** The size of the entries that are proposed but not committed. Default: 64 MiB. */
  readonly uncommittedBytesMax: number;
  /**
   * The limit on the total size of the node's Raft logs. Above it, the logs are compacted even if a lagging member
   * still needs the entries, and that member receives a snapshot instead. Until it has caught up, the logs may grow to
   * between two and eight times this limit. -1 keeps the log for all members, however large it grows. Must be at least
   * four times `segmentBytes`, the size of a WAL file. Default: 512 MiB.
   */
  readonly maxLogBytes: number;
  /** Like `maxLogBytes`, but counted in entries. -1 means no limit. Default: -1. */
  readonly maxLogEntries: number;
  /**
   * The amount of recent log that is kept for lagging members when `maxLogBytes` forces a compaction. Capped at half of
   * `maxLogBytes`. Default: 64 MiB.
   */
  readonly trailingLogBytes: number;
  /**
   * The rate at which a lagging follower is sent old entries, on top of the rate at which the log grows, so that
   * catching up does not slow down clients. Does not apply while the follower is needed for a quorum. Default: 8 MiB
   * per second.
   */
  readonly catchUpBytesPerSecondMax: number;
  /** The rate at which snapshots are sent, in total to all followers. Default: 32 MiB per second. */
  readonly snapshotBytesPerSecondMax: number;
  /** The number of snapshots that are sent concurrently. Default: 2. */
  readonly snapshotStreamsMax: number;
  /**
   * Committed entries are applied to RocksDB in bulk, once this many bytes are waiting or after `applyIdleMs`. Default:
   * 4 MiB, or 256 KiB if several processes share the data directory (the `shared` option).
   */
  readonly applyLagBytesMax: number;
  /**
   * How long an entry waits to be applied in bulk; up to four times as long while 16 or more shards are busy. Default:
   * 50 ms.
   */
  readonly applyIdleMs: number;
  /** How long a node may be unreachable before its shards and its vote move to other nodes. Default: 600,000 ms. */
  readonly replaceAfterMs: number;
  /**
   * How long a learner must be healthy and caught up before it takes over the vote of another node. -1 disables that,
   * and the removal of learners that never caught up. Default: 5,000 ms.
   */
  readonly autopilotDelayMs: number;
  /**
   * How long a shard's request rate must exceed the cluster's split limit (`SplitLimits.load`) before the shard is
   * split. Default: 60,000 ms.
   */
  readonly splitAfterMs: number;
  /**
   * The replicas of each shard that this node leads are compared in the background at least this often. Zero disables
   * these consistency checks. Default: 604,800,000 ms, one week.
   */
  readonly checkIntervalMs: number;
}

export const DEFAULT_NODE_LIMITS: NodeLimits = {
  proposalBytesMax: 64 * MiB,
  proposalFramesMax: 65_536,
  readFramesMax: 65_536,
  readBytesMax: 64 * MiB,
  watchersMax: 65_536,
  waitingFramesMax: 16_384,
  waitingBytesMax: 16 * MiB,
  forwardFramesMax: 65_536,
  peerQueueBytesMax: 64 * MiB,
  inflightMessagesMax: 256,
  inflightBytesMax: 32 * MiB, // allows 3.3 GB/s at a round-trip time of 10 ms
  appendBytesMax: 1 * MiB, // bounds how long a vote or heartbeat queues behind an append
  uncommittedBytesMax: 64 * MiB,
  maxLogBytes: 512 * MiB,
  maxLogEntries: -1,
  trailingLogBytes: 64 * MiB,
  catchUpBytesPerSecondMax: 8 * MiB,
  snapshotBytesPerSecondMax: 32 * MiB,
  snapshotStreamsMax: 2,
  applyLagBytesMax: 4 * MiB,
  applyIdleMs: 50,
  replaceAfterMs: 600_000,
  autopilotDelayMs: 5_000,
  splitAfterMs: 60_000,
  checkIntervalMs: 7 * 24 * 3_600_000,
};

export interface RaftTimeouts {
  readonly electionTimeoutMs: number;
  readonly heartbeatIntervalMs: number;
}

export const DEFAULT_RAFT_TIMEOUTS: RaftTimeouts = { electionTimeoutMs: 1_000, heartbeatIntervalMs: 100 };

/**
 * A tick, one step of Raft's logical clock, is shorter than the heartbeat interval. That gives randomized election
 * timeouts more distinct values, so that replicas rarely time out in the same tick.
 */
export const TICKS_PER_HEARTBEAT = 2;

/** Limits that are not listed here have a minimum of 1. */
const MINIMUM_VALUES: Readonly<Record<string, number>> = {
  maxLogBytes: -1,
  maxLogEntries: -1,
  autopilotDelayMs: -1,
  checkIntervalMs: 0,
};

/** Throws if an option is invalid. Values are never adjusted silently, because that would surprise the user. */
export function validateNodeOptions(limits: NodeLimits, times: RaftTimeouts): void {
  for (const [name, value] of Object.entries(limits)) {
    const minimum = MINIMUM_VALUES[name] ?? 1;
    assertSetting(
      Number.isSafeInteger(value) && value >= minimum,
      `limits.${name} is ${value}, but must be an integer of at least ${minimum}`,
    );
  }
  assertSetting(
    limits.proposalBytesMax >= LIMITS.clientFrameBytesMax && limits.readBytesMax >= LIMITS.clientFrameBytesMax,
    `proposalBytesMax and readBytesMax must be at least ${LIMITS.clientFrameBytesMax} bytes, the maximum frame size`,
  );
  assertSetting(
    // An append must fit in one frame between nodes, with room for one more entry and 64 KiB for headers.
    limits.appendBytesMax + LIMITS.entryBytesMax + RECORD_HEADER_BYTES + 64 * KiB <= LIMITS.peerFrameBytesMax,
    `appendBytesMax is ${limits.appendBytesMax}, but together with one more entry it must fit a peer frame of ${LIMITS.peerFrameBytesMax} bytes`,
  );
  // A heartbeat interval of 2 ms gives the shortest possible tick, 1 ms.
  const { electionTimeoutMs, heartbeatIntervalMs } = times;
  assertSetting(heartbeatIntervalMs >= 2, `heartbeatIntervalMs is ${heartbeatIntervalMs}, but must be at least 2`);
  assertSetting(
    electionTimeoutMs >= 5 * heartbeatIntervalMs,
    `electionTimeoutMs is ${electionTimeoutMs}, but must be at least five heartbeat intervals of ${heartbeatIntervalMs} ms, or late heartbeats would cause elections`,
  );
}

/** The minimum size of a WAL segment file. Half a segment must hold the largest log entry, plus 64 KiB for headers. */
export const SEGMENT_BYTES_MIN = 2 * (LIMITS.entryBytesMax + 64 * KiB);
/**
 * The minimum of `maxLogBytes`, in segments. Disk usage can exceed `maxLogBytes`, because the WAL is deleted only in
 * whole segments and two spare segments are preallocated. This minimum keeps the usage within twice `maxLogBytes`.
 */
const LOG_SEGMENTS_MIN = 4;

/** Validates the WAL sizes that a user has configured. Tests bypass this check to use smaller ones. */
export function validateLogSizes(segmentBytes: number, maxLogBytes: number): void {
  assertSetting(
    segmentBytes >= SEGMENT_BYTES_MIN,
    `segmentBytes is ${segmentBytes}, but must be at least ${SEGMENT_BYTES_MIN}, twice the size of the largest record`,
  );
  assertSetting(
    maxLogBytes < 0 || maxLogBytes >= LOG_SEGMENTS_MIN * segmentBytes,
    `maxLogBytes is ${maxLogBytes}, but must be at least ${LOG_SEGMENTS_MIN} segments of ${segmentBytes} bytes: lower segmentBytes or raise maxLogBytes`,
  );
}
