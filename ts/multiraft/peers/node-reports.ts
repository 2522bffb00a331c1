// What each node reports about its storage in its pings (link-monitor.ts):
//
// - its room and reserve, which limit the growth of data (ts/kv/growth.ts);
// - its compaction backlog, by which leaders pace writes (ts/multiraft/log/write-pacer.ts);
// - its replication fault, for health signals (ts/multiraft/replication-monitor.ts);
// - its durable position, by which a rollback is detected (ts/multiraft/membership/durable-position.ts).
import type { ControlMessage, DiskReserve } from '../../proto/control-messages.js';
import type { DurablePosition } from '../../proto/peer-hello.js';
import type { ReplicationFault } from '../../proto/replication.js';

/** A report is sent early if the room has grown or shrunk by more than this factor. */
const ROOM_CHANGE_FACTOR = 2;
/** A report is sent early if more than this fraction of the reserve was used or freed. */
const RESERVE_CHANGE_FRACTION = 1 / 16;

type NodeReport = Pick<
  ControlMessage & { type: 'ping' },
  'roomBytes' | 'reserve' | 'backlogPercent' | 'replicationFault' | 'durablePosition'
>;

/** A peer is assumed to have room until it reports otherwise. */
const NO_REPORT: NodeReport = { roomBytes: Number.POSITIVE_INFINITY };

interface NodeReportsOptions {
  readonly nodeId: number;
  readonly isConnected: (node: number) => boolean;
  /** Returns this node's durable position, or undefined if it has written no entry since it started. */
  readonly durablePosition: () => DurablePosition | undefined;
  readonly replicationFault: () => ReplicationFault | undefined;
  readonly roomBytes: () => number;
  readonly reserve: () => DiskReserve;
  readonly compactionBacklog: () => number;
}

/** Creates this node's reports, and keeps the latest report of each peer. */
export class NodeReports {
  readonly #options: NodeReportsOptions;
  #byPeer = new Map<number, NodeReport>();
  /** Cached, because writes check it. It falls with each report, and rises only in `updatePeers`. */
  #leastPeerRoomBytes = Number.POSITIVE_INFINITY;
  /** This node's disk space in its last report. */
  #reportedSpace = { roomBytes: 0, reserveLeftBytes: 0 };

  constructor(options: NodeReportsOptions) {
    this.#options = options;
  }

  replicationFaultOf(peer: number): ReplicationFault | undefined {
    return this.#byPeer.get(peer)?.replicationFault;
  }

  roomBytesOf(node: number): number {
    if (node === this.#options.nodeId) return this.#options.roomBytes();
    return this.#byPeer.get(node)?.roomBytes ?? Number.POSITIVE_INFINITY;
  }

  /** Returns the node's `StorageProgress.compactionBacklog`, or zero if it is not connected. */
  compactionBacklogOf(node: number): number {
    if (node === this.#options.nodeId) return this.#options.compactionBacklog();
    return Math.min((this.#byPeer.get(node)?.backlogPercent ?? 0) / 100, 1);
  }

  /** Returns undefined while the node has room, and so has not started to use its reserve. */
  reserveOf(node: number): DiskReserve | undefined {
    const { nodeId, roomBytes, reserve } = this.#options;
    if (node !== nodeId) return this.#byPeer.get(node)?.reserve;
    return roomBytes() === 0 ? reserve() : undefined;
  }

  /** The room on the fullest disk of the cluster. */
  get leastRoomBytes(): number {
    return Math.min(this.#leastPeerRoomBytes, this.#options.roomBytes());
  }

  durablePositionOf(peer: number): DurablePosition | undefined {
    return this.#byPeer.get(peer)?.durablePosition;
  }

  /** Ignores a node that `updatePeers` has not listed. */
  onReport(peer: number, report: NodeReport): void {
    const previous = this.#byPeer.get(peer);
    if (previous === undefined) return;
    // A peer that has just restarted reports no position, but its earlier position still holds.
    this.#byPeer.set(peer, { ...report, durablePosition: report.durablePosition ?? previous.durablePosition });
    this.#leastPeerRoomBytes = Math.min(this.#leastPeerRoomBytes, report.roomBytes);
  }

  /** Sets the peers whose reports are kept, and forgets what is no longer valid for the disconnected peers. */
  updatePeers(peers: readonly number[]): void {
    this.#byPeer = new Map(peers.map((peer) => [peer, this.#byPeer.get(peer) ?? NO_REPORT]));
    // A backlog and a fault describe a running process. The disk space outlasts a connection, and the durable position
    // must, because it is returned to the peer when it reconnects.
    for (const [peer, { roomBytes, reserve, durablePosition }] of this.#byPeer)
      if (!this.#options.isConnected(peer)) this.#byPeer.set(peer, { roomBytes, reserve, durablePosition });
    this.#leastPeerRoomBytes = Math.min(...peers.map((peer) => this.roomBytesOf(peer)));
  }

  /** True if this node's disk space differs so much from its last report that the peers should learn of it now. */
  get hasSpaceChanged(): boolean {
    const reported = this.#reportedSpace;
    const roomBytes = this.#options.roomBytes();
    if (Math.max(roomBytes, reported.roomBytes) > ROOM_CHANGE_FACTOR * Math.min(roomBytes, reported.roomBytes))
      return true;
    const reserve = this.reserveOf(this.#options.nodeId);
    if (reserve === undefined) return false;
    return Math.abs(reserve.leftBytes - reported.reserveLeftBytes) > RESERVE_CHANGE_FRACTION * reserve.bytes;
  }

  /** Returns this node's current report, and counts it as sent. */
  takeOwnReport(): NodeReport {
    const { nodeId, compactionBacklog, durablePosition, replicationFault } = this.#options;
    const roomBytes = this.roomBytesOf(nodeId);
    const reserve = this.reserveOf(nodeId);
    const backlogPercent = Math.round(100 * compactionBacklog());
    this.#reportedSpace = { roomBytes, reserveLeftBytes: reserve?.leftBytes ?? 0 };
    return {
      durablePosition: durablePosition(),
      roomBytes,
      ...(reserve && { reserve }),
      ...(backlogPercent > 0 && { backlogPercent }),
      replicationFault: replicationFault(),
    };
  }
}
