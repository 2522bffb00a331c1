import { CoalescingTimer } from './coalescing-timer.js';
import type { MultiRaftOptions } from './dependencies.js';
import { DiskHealthLog } from './disk-health.js';
import { GroupCommit } from './log/group-commit.js';
import { LogUsage } from './log/retention.js';
import { LaggingFollowers } from './peers/catch-up.js';
import { SnapshotTraffic } from './snapshot/traffic.js';

/** Timers, counters and limits that all replicas of a node share, because they use the same disk and network. */
export interface SharedResources {
  /**
   * Triggers the deferred write of committed entries to RocksDB. Like the other timers, it runs the callbacks of all
   * replicas together, so that they share disk writes and network messages.
   */
  readonly applyTimer: CoalescingTimer;
  /** Sends the commit index to followers if no append has carried it. */
  readonly commitNoticeTimer: CoalescingTimer;
  /** Sends entries to the followers that were not needed for a quorum, whose appends are delayed to batch them. */
  readonly deferredFollowerTimer: CoalescingTimer;
  /** Holds back proposals while a WAL write is in flight, so that all Raft groups share the next write. */
  readonly groupCommit: GroupCommit;
  /** Counts the groups in which each peer lags, which share that peer's catch-up rate limit. */
  readonly laggingFollowers: LaggingFollowers;
  /** The combined size of all Raft logs on this node, to which the log size limits apply. */
  readonly logUsage: LogUsage;
  /** The counters and the rate limit for snapshot transfers. */
  readonly snapshotTraffic: SnapshotTraffic;
  /** Logs each change of disk health once, however many replicas detect it. */
  readonly diskHealthLog: DiskHealthLog;
}

export function createSharedResources({ nodeId, clock, limits, logger }: MultiRaftOptions): SharedResources {
  return {
    applyTimer: new CoalescingTimer(clock),
    commitNoticeTimer: new CoalescingTimer(clock),
    deferredFollowerTimer: new CoalescingTimer(clock),
    groupCommit: new GroupCommit(),
    laggingFollowers: new LaggingFollowers(limits.appendBytesMax),
    logUsage: new LogUsage(),
    snapshotTraffic: new SnapshotTraffic(limits.snapshotBytesPerSecondMax, clock.now()),
    diskHealthLog: new DiskHealthLog(nodeId, logger),
  };
}
