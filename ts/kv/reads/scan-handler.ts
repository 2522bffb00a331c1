import { decodeCloseReadSnapshot, encodeCloseReadSnapshot } from '../../proto/connection-frames.js';
import { encodeFrame, FRAME, frameBody } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { decodeScanRequest, SNAPSHOT } from '../../proto/scan-frames.js';
import { copySlice } from '../../proto/table-reader.js';
import type { KvContext } from '../context.js';
import type { PendingRequest } from '../pending-request.js';
import type { Forwarder } from '../routing/forwarder.js';
import type { LeaderDispatcher } from '../routing/leader-dispatcher.js';
import type { Shard } from '../shard.js';
import { ReadSnapshotTracker } from './read-snapshots.js';

const EMPTY_BYTES = new Uint8Array(0);
const NEVER_WAIT = -1;

export interface ScanHandlerDeps {
  readonly context: KvContext;
  /** The local shards, by group id. */
  readonly shards: ReadonlyMap<number, Shard>;
  readonly forwarder: Forwarder;
  readonly readSnapshotsMax: number;
  /** A read snapshot that is not used for this long is closed. */
  readonly readSnapshotIdleMs: number;
}

/**
 * Handles scan requests, each of which reads one page of keys. A scan may read all its pages from one read snapshot (a
 * pinned RocksDB snapshot). The requests for its later pages are then routed to the node that holds the snapshot: this
 * node or the leader.
 */
export class ScanHandler {
  readonly readSnapshots: ReadSnapshotTracker;
  readonly #deps: ScanHandlerDeps;
  readonly #leaderDispatcher: LeaderDispatcher;
  readonly #notifyPeer: (frame: Uint8Array, node: number) => void;

  /** @param notifyPeer - Sends a frame to a peer, and ignores the response. */
  constructor(
    deps: ScanHandlerDeps,
    leaderDispatcher: LeaderDispatcher,
    notifyPeer: (frame: Uint8Array, node: number) => void,
  ) {
    this.#deps = deps;
    this.#leaderDispatcher = leaderDispatcher;
    this.#notifyPeer = notifyPeer;
    const { readSnapshotsMax, readSnapshotIdleMs, context } = deps;
    this.readSnapshots = new ReadSnapshotTracker(
      readSnapshotsMax,
      readSnapshotIdleMs,
      context.clock,
      (snapshotId, group) => this.#closeSnapshot(snapshotId, group),
    );
  }

  /**
   * Handles a scan request. A linearizable scan needs a ReadIndex on the leader, and a stale scan waits until the shard
   * has applied the write numbered `minRevision`. A page of an existing read snapshot needs neither, because its
   * contents were fixed when the snapshot was opened.
   */
  handle(frame: Uint8Array, pending: PendingRequest, shard: Shard): void {
    const body = frameBody(frame);
    const { linearizable, minRevision, snapshot } = decodeScanRequest(body);
    // Registers the scan to be retried later, in case it hits a key that a cross-shard transaction has locked.
    shard.transactions.retryIfBlocked(frame, pending);
    // `snapshot` is `SNAPSHOT.none`, `SNAPSHOT.open` to request a new read snapshot, or the id of an existing one.
    const usesExistingSnapshot = snapshot !== SNAPSHOT.none && snapshot !== SNAPSHOT.open;
    if (snapshot !== SNAPSHOT.none) this.readSnapshots.trackScan(pending, snapshot);
    if (linearizable && !usesExistingSnapshot) {
      // Runs the callback if this node is the leader, and otherwise forwards the request to the leader.
      this.#leaderDispatcher.dispatch(frame, pending, shard, () =>
        shard.reads.addScan(body, /* linearizable */ true, /* minRevision */ 0, pending, /* onSnapshotMissing */ null),
      );
      return;
    }
    let forwardToLeader: (() => boolean) | null = null;
    // `isLeaderOnly` marks a request that must not be forwarded, for example because it already has been.
    if (usesExistingSnapshot && !pending.isLeaderOnly) {
      const copy = copySlice(frame, 0, frame.length);
      forwardToLeader = () => this.#forwardToLeader(copy, pending, shard);
    }
    shard.reads.addScan(
      body,
      /* linearizable */ false,
      usesExistingSnapshot ? NEVER_WAIT : minRevision,
      pending,
      forwardToLeader,
    );
  }

  handleCloseSnapshot(frame: Uint8Array, pending: PendingRequest, shard: Shard): void {
    const snapshotId = decodeCloseReadSnapshot(frameBody(frame));
    this.readSnapshots.forget(snapshotId);
    // A request that must not be forwarded closes the snapshot only on this node.
    if (pending.isLeaderOnly) this.#deps.context.stateMachine.closeReadSnapshot(snapshotId);
    else this.#closeSnapshot(snapshotId, shard.replica.groupId);
    pending.reply(
      encodeFrame(FRAME.readSnapshotClosed, pending.group, pending.requestId, /* deadlineMs */ 0, EMPTY_BYTES),
    );
  }

  /**
   * Called if the scan's read snapshot is not on this node. The leader has the snapshot if the request for the first
   * page was forwarded to it. Returns false if this request could not be forwarded.
   */
  #forwardToLeader(frame: Uint8Array, pending: PendingRequest, { replica: { raft } }: Shard): boolean {
    if (raft.role === 'leader' || raft.leader === 0) return false;
    return this.#deps.forwarder.forward(frame, pending, nodeOf(raft.leader));
  }

  /** Closes a read snapshot locally, and also on the leader, which opened it if the first page was forwarded. */
  #closeSnapshot(snapshotId: number, group: number): void {
    const { context, shards } = this.#deps;
    context.stateMachine.closeReadSnapshot(snapshotId);
    // If the group no longer has a local replica, the leader is unknown and is not notified.
    const { role = 'leader', leader = 0 } = shards.get(group)?.replica.raft ?? {};
    if (role !== 'leader' && leader !== 0)
      this.#notifyPeer(encodeCloseReadSnapshot(snapshotId, group, /* requestId */ 0), nodeOf(leader));
  }
}
