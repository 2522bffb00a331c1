import type { Clock, Random } from '../../base/clock.js';
import type { EraftError } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import type { Logger } from '../../base/logger.js';
import { randomInitialId } from '../../proto/peer-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { encodeSnapshotChunk, encodeSnapshotOffer, type SnapshotAck } from '../../proto/snapshot-frames.js';
import type { SnapshotReadError } from '../../proto/status.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { Network } from '../../transport/network.js';
import type { NodeLimits } from '../options.js';
import { SnapshotLogRetention } from './log-retention.js';
import { OutgoingSnapshot } from './outgoing.js';
import type { SnapshotStreams } from './streams.js';
import type { SnapshotTraffic } from './traffic.js';

/** No chunk is sent while more than this is queued for the peer, so that appends and heartbeats go first. */
const QUEUE_BYTES_MAX = 256 * KiB;
const RESPONSE_TIMEOUT_MS = 3_000;
/**
 * A transfer fails after this time without a stored chunk, because its *view*, a RocksDB snapshot, keeps
 * overwritten data on disk.
 */
export const PROGRESS_TIMEOUT_MS = 60_000;
/** The delay before a failed transfer is retried. */
const RETRY_MS = 1_000;
/**
 * After a follower had no space for an offered snapshot, the next offer waits 1 ms per this many bytes, up to a minute.
 * It must arrive before the follower gives up its store (damage/stale-store.ts), because the space may have returned.
 */
const REFUSED_BYTES_PER_MS = 20_000;
/** Replaces `REFUSED_BYTES_PER_MS` if the space ran out during the transfer, which is expensive to repeat. */
const ABORTED_BYTES_PER_MS = 1_000;
/** The wait after a lack of space ends early if the follower's room grows by more than this factor. */
const ROOM_GROWTH_FACTOR = 2;
/** Running and interrupted transfers together hold at most this many views for each stream that the node allows. */
const VIEWS_PER_STREAM_MAX = 2;

/** What a node provides for the snapshot transfers of a replica. All replicas share everything except `streams`. */
export interface NodeSnapshotOptions {
  readonly streams: SnapshotStreams;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly limits: NodeLimits;
  /** The counters and the rate limit that all replicas of the node share. */
  readonly snapshotTraffic: SnapshotTraffic;
  /** Must be called after a frame was queued on `network`, so that it is sent. */
  readonly requestNetworkFlush: () => void;
  /** Returns the free disk space that a node may use for new data. */
  readonly roomBytesOf: (node: number) => number;
}

export interface SnapshotSenderOptions extends NodeSnapshotOptions {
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
  /** Returns the log index of the current configuration. */
  readonly confIndex: () => number;
  /** Returns whether the local replica is quarantined, so that its data must not reach another replica. */
  readonly isQuarantined: () => boolean;
  /** Returns the lowest index of the snapshot that a member without state asks for. Any replica may be asked. */
  readonly requestedIndex: (member: ReplicaId) => number | undefined;
  readonly applier: { readonly applied: number };
}

/**
 * A `queued` transfer waits for the applied index, for a connection, or for one of the node's `snapshotStreamsMax`
 * concurrent streams. Its snapshot is then opened, offered (described to the follower), sent, and finally delivered. An
 * `interrupted` transfer has a snapshot, and offers it again when it can.
 */
type Phase =
  | { readonly kind: 'queued' | 'opening' }
  | { readonly kind: 'offered' | 'sending' | 'interrupted' | 'delivered'; readonly snapshot: OutgoingSnapshot };

interface Transfer {
  readonly to: ReplicaId;
  phase: Phase;
  /** Identifies the transfer in frames. It changes with each offer, unless that repeats an unanswered one. */
  id: number;
  /** Whether the member has itself asked for the snapshot at some time. */
  wasRequested: boolean;
  /** The time of the last response or offer. */
  lastActivityAt: number;
  /** When the snapshot was opened, the follower last stored a chunk, or the rate limit last delayed a chunk. */
  lastProgressAt: number;
}

/**
 * Sends snapshots to the followers that need one according to the Raft core. The state is sent first, in chunks that
 * are read from a view of the store. Raft's snapshot message follows once the follower has all of them.
 *
 * SAFETY: megabytes of chunks share a connection with heartbeats and appends.
 * Claim:   no message queues behind more than one window of a transfer (outgoing.ts), however slow the peer, disk or
 *          network is.
 * Why:     a chunk is sent only if at most `QUEUE_BYTES_MAX` bytes are queued for the peer, the window has room, and
 *          the node's snapshot rate limit allows it. The follower acknowledges a chunk after writing it, so a slow disk
 *          also slows the sender.
 * Assumes: a chunk is at most 256 KiB plus one key-value pair (docs/internals/snapshot-format.md).
 * Tested:  test/unit/multiraft/snapshot-transfer.test.ts
 */
export class SnapshotSender {
  /** Keeps the log entries that followers need after installing their snapshot. */
  readonly logRetention = new SnapshotLogRetention();
  readonly #options: SnapshotSenderOptions;
  readonly #transfers = new Map<ReplicaId, Transfer>();
  /** A follower gets no offer before the time `at`, unless the room on its disk grows beyond `roomBytes`. */
  readonly #retries = new Map<ReplicaId, { readonly at: number; readonly roomBytes: number }>();
  #lastTransferId: number;
  /** The last error from reading a snapshot. It ends when a transfer completes, or `to` no longer waits for one. */
  #readError: { readonly to: ReplicaId; readonly message: string } | undefined;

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
    for (const { to, phase, lastProgressAt } of this.#transfers.values())
      if ('snapshot' in phase && !this.#isGone(to, lastProgressAt))
        lowest = Math.min(lowest, phase.snapshot.announcement.index);
    return lowest;
  }

  /**
   * True while a follower receives a snapshot, and for a limited time while it catches up after one. It would start
   * over under another leader.
   */
  get hasRecoveringFollower(): boolean {
    const isSending = [...this.#transfers.values()].some(({ phase }) => phase.kind === 'sending');
    return isSending || this.logRetention.someFollower((id, at) => this.#isConnected(id) && this.#isRecent(at));
  }

  #isConnected(member: ReplicaId): boolean {
    return this.#options.network.connected(nodeOf(member));
  }

  /** No log is retained for a follower that is gone. */
  readonly #isGone = (member: ReplicaId, lastProgressAt: number): boolean =>
    !this.#isConnected(member) && !this.#isRecent(lastProgressAt);

  isSendingTo(member: ReplicaId): boolean {
    return this.#transfers.has(member);
  }

  /** Returns whether a transfer to the member has just failed, or this replica has no state that it could send. */
  cannotSendTo(member: ReplicaId): boolean {
    const { applier, isQuarantined } = this.#options;
    return this.#retries.has(member) || isQuarantined() || applier.applied < this.#snapshotIndexMin(member);
  }

  /**
   * The local error that keeps a member from receiving its snapshot. It is not reported while the member is
   * disconnected, because no attempt then shows whether the cause persists.
   */
  get readError(): SnapshotReadError | undefined {
    if (this.#readError === undefined) return undefined;
    const { to, message } = this.#readError;
    if (!this.#isWaiting(to) || !this.#isConnected(to)) return undefined;
    return { shard: this.#options.group, receiver: nodeOf(to), message };
  }

  /** Returns whether the member needs a snapshot from this replica as its leader, or has asked it for one. */
  #isWaiting(member: ReplicaId): boolean {
    const { raft, requestedIndex } = this.#options;
    return raft.needsSnapshot(member) || requestedIndex(member) !== undefined;
  }

  /** Queues a transfer to a follower. If there is one already, its snapshot is offered again. */
  enqueue(to: ReplicaId): void {
    const previous = this.#transfers.get(to);
    if (previous !== undefined) {
      this.#interrupt(previous);
      return;
    }
    // Responses name only the node, so a transfer to a removed replica on that node would take those of the new one.
    for (const other of [...this.#transfers.values()]) if (nodeOf(other.to) === nodeOf(to)) this.#end(other);
    const times = { lastActivityAt: 0, lastProgressAt: 0 };
    this.#transfers.set(to, { to, phase: { kind: 'queued' }, id: 0, wasRequested: false, ...times });
    this.#options.logger.info('sending a snapshot to a replica that is new or too far behind', this.#logFields(to));
  }

  /** Ends all transfers, and releases their views. */
  stop(): void {
    for (const transfer of [...this.#transfers.values()]) this.#end(transfer);
  }

  /** Interrupts the unfinished transfers to a node whose connection has ended. */
  onDisconnected(nodeId: number): void {
    for (const transfer of this.#transfers.values())
      if (nodeOf(transfer.to) === nodeId && transfer.phase.kind !== 'delivered') this.#interrupt(transfer);
  }

  /**
   * Handles a follower's acknowledgement or refusal.
   * @param from - The follower's node id.
   */
  onResponse(from: number, ack: SnapshotAck): void {
    const transfer = [...this.#transfers.values()].find(({ to }) => nodeOf(to) === from);
    if (transfer === undefined || this.#options.isQuarantined()) return;
    const { phase } = transfer;
    if (ack.kind === 'missing') {
      if (phase.kind === 'delivered') this.#fail(transfer, 'the follower does not have this snapshot');
      return;
    }
    if ((phase.kind !== 'offered' && phase.kind !== 'sending') || ack.transferId !== transfer.id) return;
    if (ack.kind === 'rejected') this.#onRejected(transfer, phase.snapshot, ack);
    else if (ack.kind === 'complete') this.#complete(transfer, phase.snapshot);
    else this.#onProgress(transfer, phase.snapshot, ack.nextChunk);
  }

  #onRejected(transfer: Transfer, snapshot: OutgoingSnapshot, { code, reason }: SnapshotAck & { kind: 'rejected' }) {
    const { clock, roomBytesOf } = this.#options;
    const { to } = transfer;
    if (code === 'ERAFT_NOT_LEADER') {
      // After a broken connection, the follower may not have heard from its leader yet. It still has its chunks.
      this.#interrupt(transfer);
      this.#delayRetry(to);
      return;
    }
    const bytesPerMs = transfer.phase.kind === 'offered' ? REFUSED_BYTES_PER_MS : ABORTED_BYTES_PER_MS;
    this.#fail(transfer, `${code}: ${reason}`);
    if (code === 'ERAFT_DISK_FULL' || code === 'ERAFT_DATA_DAMAGED') this.logRetention.release(to);
    if (code !== 'ERAFT_DISK_FULL') return;
    const delayMs = Math.min(snapshot.announcement.bytes / bytesPerMs, PROGRESS_TIMEOUT_MS);
    if (delayMs > RETRY_MS)
      this.#retries.set(to, { at: clock.now() + delayMs, roomBytes: ROOM_GROWTH_FACTOR * roomBytesOf(nodeOf(to)) });
  }

  #onProgress(transfer: Transfer, snapshot: OutgoingSnapshot, nextChunk: number): void {
    const now = this.#options.clock.now();
    transfer.lastActivityAt = now;
    if (snapshot.acknowledge(nextChunk, now)) {
      transfer.lastProgressAt = now;
      this.logRetention.onProgress(transfer.to, now);
    }
    if (transfer.phase.kind === 'offered' && !snapshot.resumeAt(nextChunk)) {
      this.#options.logger.info('a follower has lost its part of a snapshot', this.#logFields(transfer.to));
      this.#restart(transfer);
      return;
    }
    this.#setPhase(transfer, { kind: 'sending', snapshot });
    this.#sendChunks(transfer);
  }

  /** Starts, continues and times out transfers. Called in each control turn of the replica, and thus on each tick. */
  advance(): void {
    const { raft, clock, limits, requestedIndex, roomBytesOf, isQuarantined } = this.#options;
    for (const [to, { at, roomBytes }] of this.#retries)
      if (at <= clock.now() || roomBytesOf(nodeOf(to)) > roomBytes) this.#retries.delete(to);
    this.logRetention.update(raft, limits.trailingLogBytes, clock.now(), this.#isGone);
    if (this.#readError !== undefined && !this.#isWaiting(this.#readError.to)) this.#readError = undefined;
    if (this.#transfers.size === 0) return;
    for (const transfer of [...this.#transfers.values()]) {
      const isRequested = transfer.phase.kind !== 'delivered' && requestedIndex(transfer.to) !== undefined;
      transfer.wasRequested ||= isRequested;
      if (!raft.needsSnapshot(transfer.to) && !isRequested) this.#onUnwanted(transfer);
      else if (isQuarantined()) this.#suspend(transfer);
      else this.#advanceTransfer(transfer);
    }
  }

  /** A member's request lapses during a short outage, so its transfer waits to resume until the progress timeout. */
  #onUnwanted(transfer: Transfer): void {
    const { phase, wasRequested, lastProgressAt } = transfer;
    const isResumable = wasRequested && 'snapshot' in phase && phase.kind !== 'delivered';
    if (isResumable && !this.#areAllViewsInterrupted && this.#isRecent(lastProgressAt)) this.#interrupt(transfer);
    else this.#end(transfer);
  }

  get #viewsMax(): number {
    return VIEWS_PER_STREAM_MAX * this.#options.limits.snapshotStreamsMax;
  }

  /**
   * No transfer can start then, not even one that a quorum needs. The interrupted ones may never resume, because their
   * members may be down or may have got their state elsewhere, so one of them gives up its view.
   */
  get #areAllViewsInterrupted(): boolean {
    return this.#options.snapshotTraffic.interrupted >= this.#viewsMax;
  }

  #isRecent(time: number): boolean {
    return this.#options.clock.now() - time <= PROGRESS_TIMEOUT_MS;
  }

  /** Keeps a transfer queued, so that it sends nothing while this replica is quarantined. */
  #suspend(transfer: Transfer): void {
    if (transfer.phase.kind === 'delivered') this.#fail(transfer, 'this replica is quarantined');
    else this.#setPhase(transfer, { kind: 'queued' });
  }

  #advanceTransfer(transfer: Transfer): void {
    const { phase } = transfer;
    if (phase.kind === 'queued') this.#open(transfer);
    if (!('snapshot' in phase) || phase.kind === 'delivered') return;
    const { snapshot } = phase;
    const now = this.#options.clock.now();
    if (snapshot.announcement.index < this.#options.raft.firstIndex - 1)
      this.#fail(transfer, 'the log was compacted past the snapshot; a newer one will be sent, with a longer log');
    else if (now - transfer.lastProgressAt > PROGRESS_TIMEOUT_MS) {
      this.#fail(transfer, 'the follower has stored nothing for a minute');
      this.logRetention.release(transfer.to);
    } else if (phase.kind === 'interrupted') this.#resume(transfer, snapshot);
    else if (now - transfer.lastActivityAt > RESPONSE_TIMEOUT_MS) this.#offer(transfer, snapshot);
    else this.#sendChunks(transfer);
  }

  /**
   * The log must still have all entries after the snapshot, and the snapshot must include the current configuration. An
   * older configuration may omit the receiver, which would then conclude that it is not a member.
   */
  #snapshotIndexMin(to: ReplicaId): number {
    const { raft, confIndex, requestedIndex } = this.#options;
    return Math.max(1, raft.firstIndex - 1, confIndex(), raft.forcedSnapshotIndex(to), requestedIndex(to) ?? 0);
  }

  #mayOffer(to: ReplicaId): boolean {
    return !this.#retries.has(to) && this.#isConnected(to);
  }

  #open(transfer: Transfer): void {
    const { raft, streams, limits, clock, applier, snapshotTraffic } = this.#options;
    const { to } = transfer;
    if (!this.#mayOffer(to) || snapshotTraffic.streams >= limits.snapshotStreamsMax) return;
    // Interrupted transfers resume without a free stream, so a link that keeps breaking must not multiply them.
    if (snapshotTraffic.streams + snapshotTraffic.interrupted >= this.#viewsMax) return;
    if (applier.applied < this.#snapshotIndexMin(to)) return;
    const opening: Phase = { kind: 'opening' };
    this.#setPhase(transfer, opening);
    this.logRetention.onTransferStarted(to, applier.applied, raft.firstIndex, clock.now());
    streams.open((error, opened) => {
      if (transfer.phase !== opening) {
        if (opened !== null) streams.close(opened.stream);
      } else if (error !== null) this.#onReadFailed(transfer, error);
      else {
        transfer.lastProgressAt = clock.now();
        this.#offer(transfer, new OutgoingSnapshot(streams, opened));
      }
    });
  }

  /** Does not wait for a free stream, because the snapshot would expire meanwhile. */
  #resume(transfer: Transfer, snapshot: OutgoingSnapshot): void {
    const { raft, requestedIndex } = this.#options;
    const { to } = transfer;
    // A later change of the configuration does not matter: this snapshot's configuration includes the receiver.
    const indexMin = Math.max(raft.forcedSnapshotIndex(to), requestedIndex(to) ?? 0);
    if (snapshot.announcement.index < indexMin) this.#restart(transfer);
    else if (this.#mayOffer(to)) this.#offer(transfer, snapshot);
    else if (this.#areAllViewsInterrupted) this.#setPhase(transfer, { kind: 'queued' });
  }

  #restart(transfer: Transfer): void {
    this.#setPhase(transfer, { kind: 'queued' });
    this.#open(transfer);
  }

  /** Describes the snapshot to the follower, whose response names the chunk at which to start or to resume. */
  #offer(transfer: Transfer, snapshot: OutgoingSnapshot): void {
    const { raft, group, clock } = this.#options;
    const { index, term: logTerm, id, bytes } = snapshot.announcement;
    if (transfer.phase.kind !== 'offered') transfer.id = ++this.#lastTransferId;
    this.#setPhase(transfer, { kind: 'offered', snapshot });
    transfer.lastActivityAt = clock.now();
    const offer = { transferId: transfer.id, group, term: raft.term, index, logTerm, id, bytes };
    this.#sendFrame(transfer.to, encodeSnapshotOffer(offer), /* tail */ []);
  }

  #sendChunks(transfer: Transfer): void {
    const { group, network, clock, snapshotTraffic } = this.#options;
    const { to, id: transferId, phase } = transfer;
    if (phase.kind !== 'sending') return;
    const now = clock.now();
    while (network.queuedBytes(nodeOf(to)) <= QUEUE_BYTES_MAX && snapshotTraffic.allows(now)) {
      const chunk = phase.snapshot.takeNext(now);
      if (chunk === undefined) break;
      const { chunkIndex, bytes } = chunk;
      // If earlier transfers to this follower failed because the log was compacted, charge only a fraction of the bytes
      // to the rate limit. This transfer is then faster.
      snapshotTraffic.spend(bytes.length / this.logRetention.rateLimitFactor(to));
      const frame = encodeSnapshotChunk({ group, transferId, chunkIndex }, bytes.length);
      if (this.#sendFrame(to, frame, [bytes])) snapshotTraffic.sentBytes += bytes.length;
    }
    if (!snapshotTraffic.allows(now) && !phase.snapshot.awaitsReceiver) transfer.lastProgressAt = now;
    phase.snapshot.readAhead((error) => {
      if (error === null) this.#sendChunks(transfer);
      else this.#onReadFailed(transfer, error);
    });
  }

  /**
   * Called when the follower has all chunks. `raft.offerSnapshot` sends Raft's own snapshot message, which is unrelated
   * to the offer that starts a transfer.
   */
  #complete(transfer: Transfer, snapshot: OutgoingSnapshot): void {
    const { index, term } = snapshot.announcement;
    snapshot.close();
    this.#setPhase(transfer, { kind: 'delivered', snapshot });
    this.#readError = undefined;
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

  #interrupt(transfer: Transfer): void {
    const { phase } = transfer;
    this.#setPhase(transfer, 'snapshot' in phase ? { ...phase, kind: 'interrupted' } : { kind: 'queued' });
  }

  /** A leader does not hand over for this reason: if all nodes had the same cause, the leadership would move forever. */
  #onReadFailed(transfer: Transfer, { message }: EraftError): void {
    this.#readError = { to: transfer.to, message };
    this.#fail(transfer, message);
  }

  #fail(transfer: Transfer, reason: string): void {
    this.#end(transfer);
    this.#delayRetry(transfer.to);
    this.#options.logger.warn('a snapshot transfer failed', { ...this.#logFields(transfer.to), reason });
    this.#options.raft.onSnapshotFailed(transfer.to);
  }

  #delayRetry(to: ReplicaId): void {
    this.#retries.set(to, { at: this.#options.clock.now() + RETRY_MS, roomBytes: Number.POSITIVE_INFINITY });
  }

  #logFields(to: ReplicaId): Readonly<Record<string, number>> {
    return { peer: nodeOf(to), group: this.#options.group };
  }

  /** Releases the transfer's view if the new phase has no snapshot. */
  #setPhase(transfer: Transfer, phase: Phase): void {
    const previous = transfer.phase;
    if ('snapshot' in previous && !('snapshot' in phase)) previous.snapshot.close();
    const { snapshotTraffic } = this.#options;
    snapshotTraffic.streams += Number(occupiesStream(phase)) - Number(occupiesStream(previous));
    snapshotTraffic.interrupted += Number(phase.kind === 'interrupted') - Number(previous.kind === 'interrupted');
    transfer.phase = phase;
  }

  #end(transfer: Transfer): void {
    this.#setPhase(transfer, { kind: 'queued' }); // releases its view and its stream
    this.#transfers.delete(transfer.to);
  }
}

function occupiesStream({ kind }: Phase): boolean {
  return kind === 'opening' || kind === 'offered' || kind === 'sending';
}
