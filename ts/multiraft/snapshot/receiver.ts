import type { Clock } from '../../base/clock.js';
import type { EraftError, ErrorCode } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import { nodeOf } from '../../proto/replica-ids.js';
import {
  encodeSnapshotAck,
  type SnapshotChunk,
  type SnapshotOffer,
  type SnapshotResponse,
} from '../../proto/snapshot-frames.js';
import type { SnapshotMessage } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { SnapshotPosition } from '../../raft/ready.js';
import type { Network } from '../../transport/network.js';
import type { SnapshotFiles, SnapshotInfo } from './files.js';
import type { SnapshotTraffic } from './traffic.js';

// The limit on chunks that are received but not yet written. A sender never has this many unacknowledged.
const PENDING_CHUNKS_MAX = 4;
/** The delay before a failed installation is retried. */
const RETRY_MS = 1_000;

export interface SnapshotReceiverOptions {
  readonly group: number;
  readonly raft: Pick<RaftNode, 'term' | 'leader' | 'commit' | 'installing' | 'termAt'>;
  readonly files: SnapshotFiles;
  readonly isStoreDamaged: () => boolean;
  /** See `ReplicaDamage.snapshotIndexMin`. Such a snapshot may come from any member, and may be behind the log. */
  readonly restoreIndexMin: () => number;
  /** The node's counters of snapshot bytes. */
  readonly snapshotTraffic: SnapshotTraffic;
  readonly network: Network;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Schedules the sending of queued frames. Must be called after `network.send` has queued one. */
  readonly requestNetworkFlush: () => void;
}

interface IncomingTransfer {
  /** The sender's node id. */
  from: number;
  offer: SnapshotOffer;
  /**
   * The index of the next chunk to accept. Earlier chunks are written or being written. Undefined until
   * `files.receive` has reported how many chunks an earlier attempt has stored.
   */
  nextChunk: number | undefined;
  /** The number of chunks that are being written. */
  pendingChunks: number;
}

/**
 * Receives one snapshot at a time from the leader. The leader first sends an *offer* that describes the snapshot, then
 * the chunks, and finally Raft's snapshot message, which carries no data. An offer of a different snapshot replaces the
 * transfer in progress.
 *
 * SAFETY: bytes from the network are about to replace the replica's whole state.
 * Claim:   the Raft core (`RaftNode`) learns of a snapshot only when all of it is received, verified and durable, and
 *          the old state is untouched until then. No string from a peer is used as a file name.
 * Why:     chunks are written to a separate file, named by index and term. Each chunk's checksum and position are
 *          verified, and the last chunk is verified against all others, before the file counts as complete. `mayStep`
 *          withholds the Raft snapshot message until then.
 * Assumes: native/core/src/snapshot/receiver.rs performs these checks. Installation verifies the whole file again.
 * Tested:  test/unit/multiraft/snapshot-transfer.test.ts
 */
export class SnapshotReceiver {
  /** The index of the last offered snapshot, if the disk had no space for it. */
  indexWithoutSpace: number | undefined;
  readonly #options: SnapshotReceiverOptions;
  #incoming: IncomingTransfer | null = null;
  // A completely received snapshot, protected from deletion until it is installed or obsolete.
  #pinned: SnapshotInfo | null = null;
  /** After a failed installation, the time before which no other one starts. */
  #retryAt = Number.NEGATIVE_INFINITY;

  constructor(options: SnapshotReceiverOptions) {
    this.#options = options;
  }

  onOffer(from: number, offer: SnapshotOffer): void {
    const { index, logTerm: term, id, chunkCount, bytes, transferId } = offer;
    const rejection = this.#checkOffer(from, offer);
    if (rejection !== undefined) {
      this.#reply(from, { kind: 'rejected', transferId, ...rejection });
      return;
    }
    const current = this.#incoming;
    if (current !== null && current.offer.id === id && current.offer.bytes === bytes) {
      // The same snapshot is offered again, after a reconnection or a lost frame.
      current.from = from;
      current.offer = offer;
      const { nextChunk } = current;
      if (nextChunk !== undefined) this.#reply(from, { kind: 'progress', transferId, nextChunk });
      return;
    }
    const incoming: IncomingTransfer = { from, offer, nextChunk: undefined, pendingChunks: 0 };
    this.#incoming = incoming;
    this.#options.files.receive({ index, term, id, chunks: chunkCount, bytes }, (error, nextChunk) => {
      this.indexWithoutSpace = error?.code === 'ERAFT_DISK_FULL' ? index : undefined;
      if (nextChunk === null || this.#incoming !== incoming) {
        this.#abandon(incoming, error);
        return;
      }
      incoming.nextChunk = nextChunk;
      const { group, logger } = this.#options;
      logger.info('receiving a snapshot', { peer: incoming.from, group, index, chunks: chunkCount, next: nextChunk });
      this.#acknowledge(incoming, nextChunk);
    });
  }

  onChunk(from: number, { transferId, chunkIndex }: SnapshotChunk, chunk: Uint8Array): void {
    const incoming = this.#incoming;
    if (incoming === null || incoming.from !== from || incoming.offer.transferId !== transferId) return;
    // Ignore duplicate and out-of-order chunks. The sender times out, offers again, and learns where to resume.
    if (chunkIndex !== incoming.nextChunk || incoming.pendingChunks >= PENDING_CHUNKS_MAX) return;
    incoming.nextChunk = chunkIndex + 1;
    incoming.pendingChunks += 1;
    this.#options.snapshotTraffic.receivedBytes += chunk.length;
    this.#options.files.receiveChunk(chunkIndex, chunk, (error, nextChunk) => {
      incoming.pendingChunks -= 1;
      if (nextChunk === null || this.#incoming !== incoming) this.#abandon(incoming, error);
      else this.#acknowledge(incoming, nextChunk);
    });
  }

  /** Returns the complete local snapshot at the given index and term, or null if there is none. */
  findComplete({ index, term }: SnapshotPosition): SnapshotInfo | null {
    for (const info of [this.#pinned, this.#options.files.latest()]) {
      if (info !== null && info.index === index && info.term === term) return info;
    }
    return null;
  }

  /**
   * Returns whether a snapshot message may be passed to the Raft core. That is the case if the snapshot's file is
   * complete, or if the core will not install the snapshot anyway. If the file is missing, this also tells the sender
   * so.
   */
  mayStep(message: SnapshotMessage): boolean {
    const { raft, clock } = this.#options;
    const isRedundant =
      message.term < raft.term || message.index <= raft.commit || raft.termAt(message.index) === message.logTerm;
    // During an installation, the core treats a snapshot message as a heartbeat.
    if (isRedundant || raft.installing) return true;
    if (clock.now() < this.#retryAt) return false;
    if (this.findComplete({ index: message.index, term: message.logTerm }) !== null) return true;
    this.#reply(nodeOf(message.from), { kind: 'missing' });
    return false;
  }

  /** Discards received snapshots that log replication has made obsolete. Called each time the replica is processed. */
  discardObsolete(): void {
    const { commit, installing } = this.#options.raft;
    if (installing) return;
    const obsoleteUpTo = Math.min(commit, this.#options.restoreIndexMin() - 1);
    if (this.#pinned !== null && this.#pinned.index <= obsoleteUpTo) this.#unpin();
    if (this.#incoming !== null && this.#incoming.offer.index <= obsoleteUpTo) this.#incoming = null;
  }

  /** The received snapshot, if it can now replace a state that was lost. */
  get restorable(): SnapshotInfo | null {
    const { restoreIndexMin, clock } = this.#options;
    return (this.#pinned?.index ?? 0) >= restoreIndexMin() && clock.now() >= this.#retryAt ? this.#pinned : null;
  }

  /** The progress of the incoming snapshot, for the node's status. Undefined if there is none. */
  get statusNote(): string | undefined {
    const incoming = this.#incoming;
    if (incoming?.nextChunk === undefined) return undefined;
    const { index, bytes, chunkCount } = incoming.offer;
    const percent = Math.floor((100 * incoming.nextChunk) / chunkCount);
    return `this replica is far behind and is receiving a snapshot at index ${index}: ${percent}% of ${bytes} bytes received`;
  }

  onInstallFinished(succeeded: boolean): void {
    if (!succeeded) this.#retryAt = this.#options.clock.now() + RETRY_MS;
    this.#incoming = null;
    this.#unpin();
  }

  /**
   * Returns the reason to reject the offer, or undefined if it is accepted. The offer's `term` is the leader's
   * current term, whereas its `logTerm` is that of the snapshot's last entry.
   */
  #checkOffer(from: number, { term, index }: SnapshotOffer): { code: ErrorCode; reason: string } | undefined {
    const { raft } = this.#options;
    if (this.#options.isStoreDamaged())
      return { code: 'ERAFT_DATA_DAMAGED', reason: "the follower's store is damaged" };
    const restoresState = index >= this.#options.restoreIndexMin();
    if (term !== raft.term || (nodeOf(raft.leader) !== from && !restoresState))
      return { code: 'ERAFT_NOT_LEADER', reason: 'the follower has a different term or leader' };
    if (index <= raft.commit && !restoresState)
      return { code: 'ERAFT_BAD_REQUEST', reason: `the follower has already committed index ${raft.commit}` };
    return raft.installing ? { code: 'ERAFT_OVERLOADED', reason: 'another snapshot is being installed' } : undefined;
  }

  #acknowledge(incoming: IncomingTransfer, nextChunk: number): void {
    const { from, offer } = incoming;
    if (nextChunk === offer.chunkCount) this.#pin(offer.id);
    this.#reply(from, { kind: 'progress', transferId: offer.transferId, nextChunk });
  }

  /** Pins a completely received snapshot, so that it is not deleted if a newer one is created locally. */
  #pin(id: string): void {
    const { files } = this.#options;
    const latest = files.latest();
    if (latest?.id !== id || this.#pinned?.id === id) return;
    this.#unpin();
    files.pin(id);
    this.#pinned = latest;
  }

  #unpin(): void {
    if (this.#pinned !== null) this.#options.files.unpin(this.#pinned.id);
    this.#pinned = null;
  }

  /**
   * Ends a transfer after a disk error or an invalid chunk, unless it was superseded. The stored chunks are reused if
   * the snapshot is offered again.
   */
  #abandon(incoming: IncomingTransfer, error: EraftError | null): void {
    if (this.#incoming !== incoming) return;
    this.#incoming = null;
    const { from, offer } = incoming;
    const [code, reason] = [error?.code ?? 'ERAFT_FAILED', error?.message ?? 'the snapshot was not accepted'];
    this.#reply(from, { kind: 'rejected', transferId: offer.transferId, code, reason });
    const { group, logger } = this.#options;
    logger.warn('refused a snapshot', { peer: from, group, index: offer.index, error });
  }

  #reply(to: number, response: SnapshotResponse): void {
    const frame = encodeSnapshotAck({ group: this.#options.group, ...response });
    if (this.#options.network.send(to, frame, /* payload */ [])) this.#options.requestNetworkFlush();
  }
}
