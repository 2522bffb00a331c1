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
import type { SnapshotHeader } from '../../proto/snapshot-header.js';
import type { SnapshotMessage } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { SnapshotPosition } from '../../raft/ready.js';
import type { Network } from '../../transport/network.js';
import { WINDOW_CHUNKS_MAX } from './outgoing.js';
import { PROGRESS_TIMEOUT_MS } from './sender.js';
import type { SnapshotStreams } from './streams.js';
import type { SnapshotTraffic } from './traffic.js';

/** The rows of a snapshot are deleted after this time without a frame. By then the sender has released its view. */
const IDLE_TIMEOUT_MS = 2 * PROGRESS_TIMEOUT_MS;
/** In the same term, a transfer gives way to that of another sender only after this time without a frame. */
const SENDER_SILENCE_MS = 5_000;
/** The delay before a failed installation is retried. */
const RETRY_MS = 1_000;

export interface SnapshotReceiverOptions {
  readonly group: number;
  readonly raft: Pick<RaftNode, 'term' | 'leader' | 'commit' | 'installing' | 'termAt'>;
  readonly streams: SnapshotStreams;
  readonly isStoreDamaged: () => boolean;
  /**
   * Returns the lowest index of a snapshot that can replace a lost state, or Infinity if the state is not lost. Such a
   * snapshot may come from any member, and may be behind the log.
   */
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
  /** A transfer is `starting` until the storage engine has found space for it. */
  state: { readonly kind: 'starting' | 'receiving' } | { readonly kind: 'complete'; readonly header: SnapshotHeader };
  /** The number of chunks that were passed to the storage engine, and the number of those that it has stored. */
  acceptedChunks: number;
  storedChunks: number;
  receivedBytes: number;
  lastActivityAt: number;
}

/**
 * Receives one snapshot at a time, normally from the leader. The leader first sends an *offer* that describes the
 * snapshot, then the chunks, and finally Raft's snapshot message, which carries no data. An offer of a different
 * snapshot replaces the transfer in progress.
 *
 * SAFETY: bytes from the network are about to replace the replica's whole state.
 * Claim:   the Raft core (`RaftNode`) learns of a snapshot only when all of it is received and verified, and the old
 *          state is untouched until the new one is durable.
 * Why:     rows are written to a separate keyspace. Each chunk's checksum and position are verified, and the last chunk
 *          is verified against all others, before the snapshot counts as complete. `mayStep` withholds the Raft
 *          snapshot message until then.
 * Assumes: native/core/src/engine/snapshots/receive.rs performs these checks, and install.rs makes the rows durable.
 * Tested:  test/unit/multiraft/snapshot-transfer.test.ts
 */
export class SnapshotReceiver {
  /** The index of the last offered snapshot, if the disk had no space for it. */
  indexWithoutSpace: number | undefined;
  readonly #options: SnapshotReceiverOptions;
  #incoming: IncomingTransfer | null = null;
  /** After a failed installation, the time before which no other installation starts. */
  #retryAt = Number.NEGATIVE_INFINITY;

  constructor(options: SnapshotReceiverOptions) {
    this.#options = options;
  }

  onOffer(from: number, offer: SnapshotOffer): void {
    const { streams, clock, group, logger } = this.#options;
    const { index, logTerm: term, id, bytes, transferId } = offer;
    const rejection = this.#checkOffer(from, offer);
    if (rejection !== undefined) {
      this.#reply(from, { kind: 'rejected', transferId, ...rejection });
      return;
    }
    const current = this.#incoming;
    if (current?.offer.id === id) {
      // The same snapshot is offered again, after a reconnection or a lost frame.
      current.from = from;
      current.offer = offer;
      if (current.state.kind !== 'starting') this.#acknowledge(current);
      return;
    }
    const progress = { acceptedChunks: 0, storedChunks: 0, receivedBytes: 0, lastActivityAt: clock.now() };
    const incoming: IncomingTransfer = { from, offer, state: { kind: 'starting' }, ...progress };
    this.#incoming = incoming;
    streams.receive({ index, term, id, bytes }, (error, _) => {
      if (this.#incoming !== incoming) return;
      this.indexWithoutSpace = undefined;
      if (error !== null) {
        this.#abandon(incoming, error);
        return;
      }
      incoming.state = { kind: 'receiving' };
      logger.info('receiving a snapshot', { peer: incoming.from, group, index, estimatedBytes: bytes });
      this.#acknowledge(incoming);
    });
  }

  onChunk(from: number, { transferId, chunkIndex }: SnapshotChunk, chunk: Uint8Array): void {
    const incoming = this.#incoming;
    if (incoming?.state.kind !== 'receiving' || incoming.from !== from || incoming.offer.transferId !== transferId)
      return;
    // Ignore duplicate and out-of-order chunks. The sender times out, offers again, and learns where to resume.
    if (chunkIndex !== incoming.acceptedChunks || chunkIndex >= incoming.storedChunks + WINDOW_CHUNKS_MAX) return;
    incoming.acceptedChunks += 1;
    incoming.receivedBytes += chunk.length;
    this.#options.snapshotTraffic.receivedBytes += chunk.length;
    this.#options.streams.receiveChunk(chunk, (error, progress) => {
      if (this.#incoming !== incoming) return;
      if (error !== null) {
        this.#abandon(incoming, error);
        return;
      }
      incoming.storedChunks += 1;
      if (progress.kind === 'complete') incoming.state = progress;
      this.#acknowledge(incoming);
    });
  }

  /** Returns the completely received snapshot if it has the given index and term, and otherwise null. */
  findComplete({ index, term }: SnapshotPosition): SnapshotHeader | null {
    const header = this.#complete;
    return header?.index === index && header.term === term ? header : null;
  }

  get #complete(): SnapshotHeader | null {
    return this.#incoming?.state.kind === 'complete' ? this.#incoming.state.header : null;
  }

  /**
   * Returns whether a snapshot message may be passed to the Raft core. That is the case if the snapshot is
   * complete, or if the core will not install it anyway. If it is missing, this also tells the sender so.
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

  /**
   * Discards the snapshot if log replication has made it obsolete, or its sender has gone. Called in each control turn
   * of the replica.
   */
  discardObsolete(): void {
    const { raft, restoreIndexMin, clock } = this.#options;
    const incoming = this.#incoming;
    if (incoming === null || raft.installing) return;
    const isObsolete = incoming.offer.index <= Math.min(raft.commit, restoreIndexMin() - 1);
    if (isObsolete || clock.now() - incoming.lastActivityAt > IDLE_TIMEOUT_MS) this.discard();
  }

  /** Forgets the incoming snapshot, if there is one, and deletes its rows unless it was installed. */
  discard(): void {
    if (this.#incoming !== null) this.#options.streams.cancelReceive();
    this.#incoming = null;
  }

  /** The received snapshot, if it can now replace a state that was lost. */
  get restorable(): SnapshotHeader | null {
    const { restoreIndexMin, clock } = this.#options;
    const header = this.#complete;
    return (header?.index ?? 0) >= restoreIndexMin() && clock.now() >= this.#retryAt ? header : null;
  }

  get isBusy(): boolean {
    return this.#incoming !== null;
  }

  /** The progress of the incoming snapshot, for the node's status. Undefined if there is none. */
  get statusNote(): string | undefined {
    const incoming = this.#incoming;
    if (incoming === null || incoming.state.kind === 'starting') return undefined;
    const { offer, receivedBytes } = incoming;
    return `this replica is far behind and is receiving a snapshot at index ${offer.index}: ${receivedBytes} bytes received, of a shard that takes ${offer.bytes} bytes on the sender's disk`;
  }

  onInstallFailed(): void {
    this.#retryAt = this.#options.clock.now() + RETRY_MS;
    this.discard();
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
    if (raft.installing) return { code: 'ERAFT_OVERLOADED', reason: 'another snapshot is being installed' };
    if (this.#hasOtherSender(from)) return { code: 'ERAFT_OVERLOADED', reason: 'another node is sending a snapshot' };
    return undefined;
  }

  /** Two members that both try to restore a lost state must not replace each other's transfers forever. */
  #hasOtherSender(from: number): boolean {
    const { raft, clock } = this.#options;
    const incoming = this.#incoming;
    if (incoming === null || incoming.from === from || incoming.offer.term !== raft.term) return false;
    return clock.now() - incoming.lastActivityAt < SENDER_SILENCE_MS;
  }

  #acknowledge(incoming: IncomingTransfer): void {
    const { from, offer, state, storedChunks: nextChunk } = incoming;
    const { transferId } = offer;
    incoming.lastActivityAt = this.#options.clock.now();
    if (state.kind === 'complete') this.#reply(from, { kind: 'complete', transferId });
    else this.#reply(from, { kind: 'progress', transferId, nextChunk });
  }

  /** Ends a transfer after a disk error or an invalid chunk. */
  #abandon(incoming: IncomingTransfer, error: EraftError): void {
    this.discard();
    if (error.code === 'ERAFT_DISK_FULL') this.indexWithoutSpace = incoming.offer.index;
    const { from, offer } = incoming;
    this.#reply(from, { kind: 'rejected', transferId: offer.transferId, code: error.code, reason: error.message });
    const { group, logger } = this.#options;
    logger.warn('refused a snapshot', { peer: from, group, index: offer.index, error });
  }

  #reply(to: number, response: SnapshotResponse): void {
    const frame = encodeSnapshotAck({ group: this.#options.group, ...response });
    if (this.#options.network.send(to, frame, /* tail */ [])) this.#options.requestNetworkFlush();
  }
}
