import type { Clock, Random } from '../../base/clock.js';
import { KiB } from '../../base/limits.js';
import type { Logger } from '../../base/logger.js';
import { randomInitialId } from '../../proto/peer-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { encodeSnapshotChunk, encodeSnapshotOffer, type SnapshotAck } from '../../proto/snapshot-frames.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { Network } from '../../transport/network.js';
import type { NodeLimits } from '../options.js';
import type { SnapshotFiles, SnapshotInfo } from './files.js';
import { SnapshotLogRetention } from './log-retention.js';
import type { SnapshotTraffic } from './traffic.js';

/** The maximum number of unacknowledged chunks per follower. */
const WINDOW_CHUNKS = 2;
/** No chunk is sent while more than this is queued for the peer, so that appends and heartbeats go first. */
const QUEUE_BYTES_MAX = 256 * KiB;
const RESPONSE_TIMEOUT_MS = 3_000;
const OFFERS_MAX = 10; // a transfer fails after this many unanswered offers in a row
/** The delay before a failed transfer is retried. */
const RETRY_MS = 1_000;
/** Sets the delay after a follower had no space for a snapshot, during which this node deletes its own copy. */
const REFUSED_BYTES_PER_MS = 1_000;

export interface SnapshotSenderOptions {
  readonly group: number;
  readonly raft: Pick<
    RaftNode,
    | 'term'
    | 'role'
    | 'firstIndex'
    | 'progress'
    | 'suffixStart'
    | 'needsSnapshot'
    | 'offerSnapshot'
    | 'onSnapshotFailed'
    | 'forcedSnapshotIndex'
  >;
  readonly files: SnapshotFiles;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly limits: NodeLimits;
  /** Shared by all replicas of the node. */
  readonly snapshotTraffic: SnapshotTraffic;
  /**
   * Requests the creation of a snapshot that is recent enough: the log must still have all entries after it. Called
   * repeatedly until such a snapshot exists.
   */
  readonly requestSnapshot: () => void;
  /** Returns the log index of the current configuration. */
  readonly confIndex: () => number;
  /** Returns whether the local replica is quarantined, so that its data must not reach another replica. */
  readonly isQuarantined: () => boolean;
  /** Returns the lowest index of the snapshot that a member without state asks for. Any replica may be asked. */
  readonly requestedIndex: (member: ReplicaId) => number | undefined;
  readonly applier: { readonly applied: number };
  readonly roomBytesOf: (node: number) => number;
  /** Must be called after a frame was queued. */
  readonly requestNetworkFlush: () => void;
}

type Phase = 'queued' | 'offered' | 'sending' | 'delivered';

interface Transfer {
  readonly to: ReplicaId;
  /**
   * A `queued` transfer waits for a snapshot, for a connection, or for one of the node's `snapshotStreamsMax`
   * concurrent streams. It is then `offered` (described to the follower), `sending`, and finally `delivered`.
   */
  phase: Phase;
  /** Identifies the transfer in frames. A new id is assigned each time the transfer leaves the `queued` phase. */
  id: number;
  snapshot: SnapshotInfo | null;
  /** The index of the next chunk to send. */
  nextChunk: number;
  /** The number of chunks, counted from the start of the file, that the follower has acknowledged. */
  ackedChunks: number;
  isReadingChunk: boolean;
  /** The time of the last response or offer. */
  lastActivityAt: number;
  unansweredOffers: number;
}

/**
 * Sends snapshots to the followers that need one according to the Raft core. The file is sent first, in chunks. Raft's
 * snapshot message follows once the follower has the whole file.
 *
 * SAFETY: megabytes of chunks share a connection with heartbeats and appends.
 * Claim:   no message queues behind more than `WINDOW_CHUNKS` chunks of a transfer, however slow the peer, disk or
 *          network is.
 * Why:     a chunk is sent only if at most `QUEUE_BYTES_MAX` bytes are queued for the peer, fewer than `WINDOW_CHUNKS`
 *          chunks are unacknowledged, and the node's snapshot rate limit allows it. The follower acknowledges a chunk
 *          after writing it, so a slow disk also slows the sender.
 * Assumes: a chunk is at most 256 KiB plus one key-value pair (docs/internals/snapshot-format.md).
 * Tested:  test/unit/multiraft/snapshot-transfer.test.ts
 */
export class SnapshotSender {
  /** Keeps the log entries that followers need after installing their snapshot. */
  readonly logRetention = new SnapshotLogRetention();
  readonly #options: SnapshotSenderOptions;
  readonly #transfers = new Map<ReplicaId, Transfer>();
  readonly #retryAt = new Map<ReplicaId, number>();
  /** The last snapshot for which each node had no space, and its room at that time. */
  readonly #refusals = new Map<number, { index: number; roomBytes: number; retryAt: number }>();
  #lastTransferId: number;

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
    this.#lastTransferId = randomInitialId(options.random);
  }

  /** True while any follower needs a snapshot. */
  get isBusy(): boolean {
    return this.#transfers.size > 0;
  }

  /** Followers that are receiving a snapshot need the entries after this index. Infinity if there are none. */
  get retainAfterIndex(): number {
    let lowest = this.logRetention.retainAfterIndex;
    for (const { snapshot } of this.#transfers.values()) {
      if (snapshot !== null) lowest = Math.min(lowest, snapshot.index);
    }
    return lowest;
  }

  isSendingTo(member: ReplicaId): boolean {
    return this.#transfers.has(member);
  }

  /** Queues a transfer to a follower, replacing any earlier one. */
  enqueue(to: ReplicaId): void {
    const previous = this.#transfers.get(to);
    if (previous !== undefined) this.#end(previous);
    const initial = {
      nextChunk: 0,
      ackedChunks: 0,
      isReadingChunk: false,
      lastActivityAt: 0,
      unansweredOffers: 0,
      snapshot: null,
    };
    this.#transfers.set(to, { to, phase: 'queued', id: 0, ...initial });
    this.#options.logger.info('sending a snapshot to a replica that is new or too far behind', this.#logFields(to));
  }

  /**
   * Ends all transfers, so that they no longer count against `snapshotStreamsMax`. It does not unpin their snapshot
   * files (a pin prevents automatic deletion); removing the replica deletes them regardless.
   */
  stop(): void {
    for (const transfer of this.#transfers.values()) this.#setPhase(transfer, 'queued');
    this.#transfers.clear();
  }

  /** Requeues the unfinished transfers to a node whose connection has ended. */
  onDisconnected(nodeId: number): void {
    for (const transfer of this.#transfers.values()) {
      if (nodeOf(transfer.to) !== nodeId || transfer.phase === 'delivered') continue;
      this.#setPhase(transfer, 'queued'); // the response to the next offer says where to resume
    }
  }

  /**
   * Handles a follower's acknowledgement or refusal.
   * @param from - The follower's node id.
   */
  onResponse(from: number, ack: SnapshotAck): void {
    const transfer = [...this.#transfers.values()].find(({ to }) => nodeOf(to) === from);
    const { snapshot, phase } = transfer ?? { snapshot: null, phase: 'queued' };
    if (transfer === undefined || snapshot === null || phase === 'queued') return;
    if (ack.kind === 'missing' && phase === 'delivered')
      this.#fail(transfer, 'the follower does not have this snapshot');
    if (ack.kind === 'missing' || ack.transferId !== transfer.id) return;
    this.#refusals.delete(from);
    if (ack.kind === 'rejected') {
      const { clock, roomBytesOf } = this.#options;
      const delayMs = snapshot.bytes / REFUSED_BYTES_PER_MS;
      if (ack.code === 'ERAFT_DISK_FULL' && delayMs > RETRY_MS)
        this.#refusals.set(from, {
          index: snapshot.index,
          roomBytes: roomBytesOf(from),
          retryAt: clock.now() + delayMs,
        });
      this.#fail(transfer, `${ack.code}: ${ack.reason}`);
      return;
    }
    const { nextChunk } = ack;
    if (
      phase === 'delivered' ||
      nextChunk > snapshot.chunks ||
      (phase === 'sending' && nextChunk < transfer.ackedChunks)
    )
      return;
    if (phase === 'offered') transfer.nextChunk = nextChunk;
    this.#setPhase(transfer, 'sending');
    transfer.unansweredOffers = 0;
    transfer.ackedChunks = nextChunk;
    transfer.nextChunk = Math.max(transfer.nextChunk, nextChunk);
    transfer.lastActivityAt = this.#options.clock.now();
    if (nextChunk === snapshot.chunks) this.#complete(transfer, snapshot);
    else this.#sendNextChunk(transfer, snapshot);
  }

  /** Starts, continues and times out transfers. Called each time the replica is processed, and thus on each tick. */
  advance(): void {
    for (const [to, at] of this.#retryAt) if (at <= this.#options.clock.now()) this.#retryAt.delete(to);
    this.logRetention.update(this.#options.raft, this.#options.limits.trailingLogBytes);
    if (this.#transfers.size === 0) return;
    for (const transfer of [...this.#transfers.values()]) {
      const isRequested = transfer.phase !== 'delivered' && this.#options.requestedIndex(transfer.to) !== undefined;
      if (!this.#options.raft.needsSnapshot(transfer.to) && !isRequested) this.#end(transfer);
      else if (this.#options.isQuarantined()) this.#suspend(transfer);
      else this.#advanceTransfer(transfer);
    }
  }

  /** Keeps a transfer queued, so that it sends nothing until it ends with this replica's leadership. */
  #suspend(transfer: Transfer): void {
    if (transfer.phase === 'delivered') this.#fail(transfer, 'this replica is quarantined');
    else this.#setPhase(transfer, 'queued');
  }

  #advanceTransfer(transfer: Transfer): void {
    const { phase, snapshot } = transfer;
    if (phase === 'delivered') return;
    if (phase === 'queued') {
      this.#start(transfer);
      return;
    }
    if (snapshot === null) return;
    if (snapshot.index < this.#options.raft.firstIndex - 1) {
      this.#fail(transfer, 'the log was compacted past the snapshot; a newer one will be sent at a higher rate');
      return;
    }
    const timedOut = this.#options.clock.now() - transfer.lastActivityAt > RESPONSE_TIMEOUT_MS;
    if (timedOut && transfer.unansweredOffers >= OFFERS_MAX) this.#fail(transfer, 'the follower does not respond');
    else if (timedOut) this.#offer(transfer, snapshot);
    else if (phase === 'sending') this.#sendNextChunk(transfer, snapshot);
  }

  #start(transfer: Transfer): void {
    const { raft, files, network, limits, clock, requestSnapshot, roomBytesOf, applier } = this.#options;
    if (clock.now() < (this.#retryAt.get(transfer.to) ?? 0)) return;
    if (!network.connected(nodeOf(transfer.to)) || this.#options.snapshotTraffic.streams >= limits.snapshotStreamsMax)
      return;
    const refusal = this.#refusals.get(nodeOf(transfer.to));
    if (refusal && clock.now() < refusal.retryAt && roomBytesOf(nodeOf(transfer.to)) <= 2 * refusal.roomBytes) return;
    // Keys may have been deleted since the refusal, so that a newer snapshot fits.
    const retryIndex = refusal ? Math.min(refusal.index + 1, applier.applied) : 0;
    const latest = files.latest();
    // The log must still have all entries after the snapshot, and the snapshot must include the current configuration.
    // An older configuration may omit the receiver, which would then conclude that it is not a member.
    const minIndex = Math.max(raft.firstIndex - 1, this.#options.confIndex(), raft.forcedSnapshotIndex(transfer.to));
    if (
      latest === null ||
      latest.index < Math.max(minIndex, retryIndex, this.#options.requestedIndex(transfer.to) ?? 0)
    ) {
      this.#unpin(transfer);
      // Until the new snapshot exists, keep the last `trailingLogBytes` of the log for this follower.
      this.logRetention.onAwaitingSnapshot(transfer.to, latest?.index ?? 0, raft.suffixStart(limits.trailingLogBytes));
      requestSnapshot();
      return;
    }
    if (transfer.snapshot?.id !== latest.id) {
      this.#unpin(transfer);
      files.pin(latest.id);
      this.logRetention.onTransferStarted(transfer.to, latest.index);
    }
    transfer.id = ++this.#lastTransferId;
    transfer.unansweredOffers = 0;
    this.#offer(transfer, latest);
  }

  #offer(transfer: Transfer, snapshot: SnapshotInfo): void {
    const { raft, group, clock } = this.#options;
    const { index, term: logTerm, id, chunks: chunkCount, bytes } = snapshot;
    this.#setPhase(transfer, 'offered');
    transfer.snapshot = snapshot;
    transfer.lastActivityAt = clock.now();
    transfer.unansweredOffers += 1;
    const offer = { transferId: transfer.id, group, term: raft.term, index, logTerm, id, chunkCount, bytes };
    this.#sendFrame(transfer.to, encodeSnapshotOffer(offer), /* tail */ []);
  }

  #sendNextChunk(transfer: Transfer, snapshot: SnapshotInfo): void {
    const { files, network, clock } = this.#options;
    const { to, id } = transfer;
    if (transfer.isReadingChunk || transfer.nextChunk >= snapshot.chunks) return;
    if (transfer.nextChunk - transfer.ackedChunks >= WINDOW_CHUNKS || network.queuedBytes(nodeOf(to)) > QUEUE_BYTES_MAX)
      return;
    if (!this.#options.snapshotTraffic.allows(clock.now())) return;
    transfer.isReadingChunk = true;
    const chunkIndex = transfer.nextChunk;
    files.read(snapshot.id, chunkIndex, (error, bytes) => {
      transfer.isReadingChunk = false;
      const isCurrent = transfer.phase === 'sending' && transfer.id === id && transfer.nextChunk === chunkIndex;
      if (!isCurrent || this.#transfers.get(to) !== transfer) return;
      if (bytes === null) {
        this.#fail(transfer, error?.message ?? 'cannot read the snapshot');
        return;
      }
      // If earlier transfers to this follower failed because the log was compacted, charge only a fraction of the bytes
      // to the rate limit. This transfer is then faster.
      this.#options.snapshotTraffic.spend(bytes.length / this.logRetention.rateLimitFactor(to));
      transfer.nextChunk = chunkIndex + 1;
      const frame = encodeSnapshotChunk({ group: this.#options.group, transferId: id, chunkIndex }, bytes.length);
      if (this.#sendFrame(to, frame, [bytes])) this.#options.snapshotTraffic.sentBytes += bytes.length;
      this.#sendNextChunk(transfer, snapshot);
    });
  }

  /**
   * Called when the follower has all chunks. `raft.offerSnapshot` sends Raft's own snapshot message, which is unrelated
   * to the offer that starts a transfer.
   */
  #complete(transfer: Transfer, { index, term }: SnapshotInfo): void {
    this.#setPhase(transfer, 'delivered');
    this.#options.snapshotTraffic.sent += 1;
    this.#options.logger.info('a follower has received the whole snapshot', { ...this.#logFields(transfer.to), index });
    if (!this.#options.raft.needsSnapshot(transfer.to)) return; // the member has asked for it, and installs it by itself
    if (!this.#options.raft.offerSnapshot(transfer.to, { index, term }))
      this.#fail(transfer, 'the log was compacted past the snapshot during the transfer');
  }

  /** Returns whether the frame was queued. `tail` is the raw payload that follows the encoded message. */
  #sendFrame(to: ReplicaId, frame: Uint8Array, tail: Uint8Array[]): boolean {
    const queued = this.#options.network.send(nodeOf(to), frame, tail);
    if (queued) this.#options.requestNetworkFlush();
    return queued; // a dropped frame is detected by the response timeout
  }

  #fail(transfer: Transfer, reason: string): void {
    this.#end(transfer);
    this.#retryAt.set(transfer.to, this.#options.clock.now() + RETRY_MS);
    this.#options.logger.warn('a snapshot transfer failed', { ...this.#logFields(transfer.to), reason });
    this.#options.raft.onSnapshotFailed(transfer.to);
  }

  #logFields(to: ReplicaId): Readonly<Record<string, number>> {
    return { peer: nodeOf(to), group: this.#options.group };
  }

  #setPhase(transfer: Transfer, phase: Phase): void {
    this.#options.snapshotTraffic.streams += (occupiesStream(phase) ? 1 : 0) - (occupiesStream(transfer.phase) ? 1 : 0);
    transfer.phase = phase;
  }

  #end(transfer: Transfer): void {
    this.#setPhase(transfer, 'queued'); // releases its stream, if it has one
    this.#transfers.delete(transfer.to);
    this.#unpin(transfer);
  }

  #unpin(transfer: Transfer): void {
    if (transfer.snapshot !== null) this.#options.files.unpin(transfer.snapshot.id);
    transfer.snapshot = null;
  }
}

function occupiesStream(phase: Phase): boolean {
  return phase === 'offered' || phase === 'sending';
}
