import type { Clock } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import { isOutOfDescriptors } from '../base/process-limits.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { Health } from '../raft/messages.js';
import type { RaftNode } from '../raft/raft-node.js';
import type { StorageProgress } from '../storage/index.js';
import type { PendingWrites } from './log/pending-writes.js';
import type { LinkMonitor } from './peers/link-monitor.js';

/** How long a replica stays `degraded` after its disk was full or stalled. */
const DEGRADED_MS = 600_000;

export interface DiskHealthOptions {
  readonly groupId: number;
  readonly raft: RaftNode;
  readonly pendingWrites: PendingWrites;
  readonly clock: Clock;
  readonly diskHealthLog: DiskHealthLog;
  /** The election timeout. */
  readonly stallMs: number;
}

const WARNINGS: Readonly<Record<'full' | 'stalled' | 'descriptors', string>> = {
  descriptors: 'this process has too many open files, so the storage waits for a descriptor; raise ulimit -n',
  full: 'the disk is full; leadership moves to a node with free space, if there is one',
  stalled: 'the disk is not responding; this node cannot lead until it recovers',
};

/**
 * Returns whether the disk is full or stalled. A group must not quiesce in these states: recovery is detected only by
 * ticks, and reported to the leader only in heartbeat responses.
 */
export function isUnhealthy(health: Health): health is 'full' | 'stalled' {
  return health === 'full' || health === 'stalled';
}

/**
 * Returns whether a replica whose node is low on its reserve should take no more entries. A shard that can grow without
 * this node would otherwise use up the space that the node's other shards need for their deletions.
 *
 * SAFETY: falling behind does not cost a shard its quorum.
 * Claim:   if the reachable voters are a quorum, then so are those of them that take entries.
 * Why:     a replica stops only while the voters with room are a quorum. Without such a quorum, it stays behind only
 *          while every voter is reachable and a quorum of them has committed entries that it lacks.
 * Tested:  test/sim/scenarios/disk-space.test.ts, and the simulator's fault no-room
 */
export function shouldFallBehind(
  { conf, leader, leaderCommit, lastIndex }: RaftNode,
  links: Pick<LinkMonitor, 'canReach'>,
  roomBytesOf: (node: number) => number,
  isFallingBehind: boolean,
): boolean {
  const isReachable = (voter: number): boolean => links.canReach(nodeOf(voter));
  if (conf.voteResult((voter) => isReachable(voter) && roomBytesOf(nodeOf(voter)) > 0) === 'won') return true;
  return isFallingBehind && leader !== 0 && leaderCommit > lastIndex && conf.allVoters.every(isReachable);
}

/** Logs each change of disk health once per node, however many replicas detect it. */
export class DiskHealthLog {
  readonly #nodeId: number;
  readonly #logger: Logger;
  readonly #unhealthyGroups = new Map<number, 'full' | 'stalled'>();
  #hasRoom = true;

  constructor(nodeId: number, logger: Logger) {
    this.#nodeId = nodeId;
    this.#logger = logger;
  }

  /** @param pendingMs - How long the replica's oldest WAL write has been waiting for the disk. */
  onUnhealthy(groupId: number, health: 'full' | 'stalled', pendingMs: number): void {
    const alreadyLogged = [...this.#unhealthyGroups.values()].includes(health);
    this.#unhealthyGroups.set(groupId, health);
    if (alreadyLogged) return;
    const warning = WARNINGS[isOutOfDescriptors() ? 'descriptors' : health];
    this.#logger.warn(warning, { node: this.#nodeId, health, pendingMs });
  }

  onRoom({ roomBytes, reserveBytes, diskFull }: StorageProgress): void {
    const hasRoom = roomBytes > 0;
    if (diskFull || hasRoom === this.#hasRoom) return; // `onUnhealthy` reports a disk that is completely full
    this.#hasRoom = hasRoom;
    const fields = { node: this.#nodeId, reserveBytes };
    if (this.#hasRoom) this.#logger.info('the disk has room for new data again', fields);
    else this.#logger.warn('the disk is full except for its reserve; delete keys, or enlarge the disk', fields);
  }

  onHealthy(groupId: number): void {
    const wasLast = this.#unhealthyGroups.delete(groupId) && this.#unhealthyGroups.size === 0;
    if (wasLast) this.#logger.info('the disk has recovered', { node: this.#nodeId, health: 'healthy' });
  }

  onReplicaRemoved(groupId: number): void {
    this.#unhealthyGroups.delete(groupId);
  }
}

/** Reports disk health to a replica's Raft core, so that a leader with a bad disk does not block its group. */
export class DiskHealthMonitor {
  readonly #options: DiskHealthOptions;
  #health: Health = 'healthy';
  #lastUnhealthyAt = Number.NEGATIVE_INFINITY;

  constructor(options: DiskHealthOptions) {
    this.#options = options;
  }

  get isUnhealthy(): boolean {
    return isUnhealthy(this.#health);
  }

  /**
   * Called whenever the storage engine is polled, so that a full disk is reported without waiting for the next tick.
   */
  onProgress(diskFull: boolean): void {
    if (diskFull && !this.isUnhealthy) this.update(this.#options.clock.now(), /* diskFull */ true);
  }

  /**
   * Recomputes the disk health. Called on each tick.
   * @param diskFull - True if the storage accepts no new entries.
   */
  update(now: number, diskFull: boolean): void {
    const health = this.#currentHealth(now, diskFull);
    if (isUnhealthy(health)) this.#lastUnhealthyAt = now;
    if (health === this.#health) return;
    const { groupId, raft, pendingWrites, diskHealthLog } = this.#options;
    if (isUnhealthy(health)) diskHealthLog.onUnhealthy(groupId, health, Math.round(pendingWrites.pendingMs(now)));
    else diskHealthLog.onHealthy(groupId);
    this.#health = health;
    raft.setHealth(health);
  }

  /**
   * The disk counts as stalled if a write has been pending for longer than an election timeout.
   *
   * On a full disk, writes are expected to wait, and the replica may be the last one that can serve reads. A full disk
   * therefore counts as stalled only if some committed entry is not yet durable here. Such an entry cannot be applied,
   * and linearizable reads wait until it is, so the replica cannot serve them either.
   */
  #currentHealth(now: number, diskFull: boolean): Health {
    const { raft, pendingWrites, stallMs } = this.#options;
    const writeOverdue = pendingWrites.pendingMs(now) > stallMs;
    if (writeOverdue && (!diskFull || raft.durableIndex < raft.commit)) return 'stalled';
    if (diskFull) return 'full';
    return now - this.#lastUnhealthyAt < DEGRADED_MS ? 'degraded' : 'healthy';
  }
}
