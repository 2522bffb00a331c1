import type { Clock, Random } from '../../base/clock.js';
import { KiB } from '../../base/limits.js';
import type { Logger } from '../../base/logger.js';
import { firstNumber } from '../../proto/peer-frames.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { encodeSnapshotChunk, encodeSnapshotOffer, type SnapshotWant } from '../../proto/snapshot-frames.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { Network } from '../../transport/network.js';
import type { ReplicaLimits } from '../options.js';
import type { SnapshotFiles, SnapshotInfo } from './files.js';
import { Patience } from './patience.js';
import type { SnapshotTraffic } from './traffic.js';

/** The maximum number of unacknowledged chunks per follower. A chunk is no larger than an append. */
const WINDOW_CHUNKS = 2;
/** No chunk is sent while more than this is queued for the peer, so that appends and heartbeats go first. */
const QUEUE_BYTES_MAX = 256 * KiB;
const PATIENCE_MS = 3_000;
const OFFERS_MAX = 10; // consecutive offers without a response
/** The delay before a failed transfer is retried. */
const RETRY_MS = 1_000;

export interface SnapshotSenderOptions {
  readonly group: number;
  readonly node: Pick<
    RaftNode,
    'term' | 'role' | 'firstIndex' | 'progress' | 'startOfLast' | 'wantsSnapshot' | 'offerSnapshot' | 'snapshotFailed'
  >;
  readonly files: SnapshotFiles;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly limits: ReplicaLimits;
  /** Shared by all replicas of the node. */
  readonly traffic: SnapshotTraffic;
  /** Requests a new snapshot from which the log continues. Called repeatedly until one exists. */
  readonly want: () => void;
  /** Returns the log index of the current configuration. */
  readonly confIndex: () => number;
  /** Must be called after a frame was queued. */
  readonly sent: () => void;
}

type Phase = 'queued' | 'offered' | 'sending' | 'held';

interface Transfer {
  readonly to: ReplicaId;
  /**
   * A `queued` transfer waits for a snapshot, a free stream or a connection. A `delivered` one has been fully received.
   */
  phase: Phase;
  number: number;
  snapshot: SnapshotInfo | null;
  /** The next chunk to send. The follower has acknowledged all chunks before `ackedChunks`. */
  next: number;
  taken: number;
  reading: boolean;
  /** The time of the last response or offer. */
  since: number;
  offers: number;
}

/**
 * Sends snapshots to the followers that the Raft core names, until they no longer need one.
 *
 * SAFETY: megabytes of chunks share a connection with heartbeats and appends.
 * Claim:   no message queues behind more than `WINDOW_CHUNKS` chunks of a transfer, however slow the peer, disk or
 *          network is.
 * Why:     a chunk is sent only if at most `QUEUE_BYTES_MAX` bytes are queued for the peer, fewer than `WINDOW_CHUNKS`
 *          chunks are unacknowledged, and the node's snapshot rate limit allows it. The follower acknowledges a chunk
 *          after writing it, so a slow disk also slows the sender.
 * Assumes: a chunk is at most 256 KiB plus one row (docs/snapshot-format.md).
 * Tested:  test/host/snapshot-transfer.test.ts
 */
export class SnapshotSender {
  readonly patience = new Patience();
  readonly #o: SnapshotSenderOptions;
  readonly #transfers = new Map<ReplicaId, Transfer>();
  readonly #notBefore = new Map<ReplicaId, number>();
  #numbers: number;

  constructor(options: SnapshotSenderOptions) {
    this.#o = options;
    this.#numbers = firstNumber(options.random);
  }

  /** True while any follower needs a snapshot. */
  get isBusy(): boolean {
    return this.#transfers.size > 0;
  }

  /** Followers that are receiving a snapshot need the entries after this index. Infinity if there are none. */
  get keepsLogFrom(): number {
    let least = this.patience.keepsLogFrom;
    for (const { snapshot } of this.#transfers.values()) {
      if (snapshot !== null) least = Math.min(least, snapshot.index);
    }
    return least;
  }

  /** Queues a transfer to a follower, replacing any earlier one. */
  need(to: ReplicaId): void {
    const before = this.#transfers.get(to);
    if (before !== undefined) this.#end(before);
    const fresh = { next: 0, taken: 0, reading: false, since: 0, offers: 0, snapshot: null };
    this.#transfers.set(to, { to, phase: 'queued', number: 0, ...fresh });
    this.#o.logger.info('sending a snapshot to a replica that is new or too far behind', this.#facts(to));
  }

  /**
   * Frees this replica's streams for other groups. The files are not unpinned, because they are deleted with the
   * replica.
   */
  stop(): void {
    for (const transfer of this.#transfers.values()) this.#setPhase(transfer, 'queued');
    this.#transfers.clear();
  }

  /** Requeues the unfinished transfers to a node whose connection has ended. */
  onDisconnected(node: number): void {
    for (const transfer of this.#transfers.values()) {
      if (nodeOf(transfer.to) !== node || transfer.phase === 'held') continue;
      this.#setPhase(transfer, 'queued'); // the response to the next offer says where to resume
    }
  }

  /**
   * Handles a follower's acknowledgement or refusal.
   * @param from - The follower's node id.
   */
  onWant(from: number, { transfer: number, next, refused }: SnapshotWant): void {
    const transfer = [...this.#transfers.values()].find(({ to }) => nodeOf(to) === from);
    const { snapshot, phase } = transfer ?? { snapshot: null, phase: 'queued' };
    if (transfer === undefined || snapshot === null || phase === 'queued') return;
    // The follower sends transfer id 0 if it has lost both the snapshot and the transfer.
    const any = number === 0 && phase === 'held';
    if (!any && number !== transfer.number) return;
    if (refused !== '') {
      this.#fail(transfer, refused);
      return;
    }
    if (phase === 'held' || next > snapshot.chunks || (phase === 'sending' && next < transfer.taken)) return;
    if (phase === 'offered') transfer.next = next;
    this.#setPhase(transfer, 'sending');
    transfer.offers = 0;
    transfer.taken = next;
    transfer.next = Math.max(transfer.next, next);
    transfer.since = this.#o.clock.now();
    if (next === snapshot.chunks) this.#complete(transfer, snapshot);
    else this.#send(transfer, snapshot);
  }

  /** Starts, continues and times out transfers. Called in each turn of the replica, and thus on each tick. */
  advance(): void {
    this.patience.look(this.#o.node, this.#o.limits.trailingLogBytes);
    if (this.#transfers.size === 0) return;
    for (const transfer of [...this.#transfers.values()]) {
      if (!this.#o.node.wantsSnapshot(transfer.to)) this.#end(transfer);
      else this.#advance(transfer);
    }
  }

  #advance(transfer: Transfer): void {
    const { phase, snapshot } = transfer;
    if (phase === 'held') return;
    if (phase === 'queued') {
      this.#start(transfer);
      return;
    }
    if (snapshot === null) return;
    if (snapshot.index < this.#o.node.firstIndex - 1) {
      this.#fail(transfer, 'the log was compacted past the snapshot; a newer one will be sent at a higher rate');
      return;
    }
    const late = this.#o.clock.now() - transfer.since > PATIENCE_MS;
    if (late && transfer.offers >= OFFERS_MAX) this.#fail(transfer, 'the follower does not respond');
    else if (late) this.#offer(transfer, snapshot);
    else if (phase === 'sending') this.#send(transfer, snapshot);
  }

  #start(transfer: Transfer): void {
    const { node, files, network, limits, clock, want } = this.#o;
    if (clock.now() < (this.#notBefore.get(transfer.to) ?? 0)) return;
    if (!network.connected(nodeOf(transfer.to)) || this.#o.traffic.streams >= limits.snapshotStreamsMax) return;
    const latest = files.latest();
    // The snapshot must not predate the log or the current configuration. An older configuration may omit the receiver,
    // which would then conclude that it is not a member.
    if (latest === null || latest.index < Math.max(node.firstIndex - 1, this.#o.confIndex())) {
      this.#letGo(transfer);
      this.patience.wait(transfer.to, latest?.index ?? 0, node.startOfLast(limits.trailingLogBytes));
      want();
      return;
    }
    if (transfer.snapshot?.id !== latest.id) {
      this.#letGo(transfer);
      files.hold(latest.id);
      this.patience.begin(transfer.to, latest.index);
    }
    transfer.number = ++this.#numbers;
    transfer.offers = 0;
    this.#offer(transfer, latest);
  }

  #offer(transfer: Transfer, snapshot: SnapshotInfo): void {
    const { node, group, clock } = this.#o;
    const { index, term: logTerm, id, chunks, bytes } = snapshot;
    this.#setPhase(transfer, 'offered');
    transfer.snapshot = snapshot;
    transfer.since = clock.now();
    transfer.offers += 1;
    const offer = { transfer: transfer.number, group, term: node.term, index, logTerm, id, chunks, bytes };
    this.#give(transfer.to, encodeSnapshotOffer(offer), []);
  }

  #send(transfer: Transfer, snapshot: SnapshotInfo): void {
    const { files, network, clock } = this.#o;
    const { to, number } = transfer;
    if (transfer.reading || transfer.next >= snapshot.chunks) return;
    if (transfer.next - transfer.taken >= WINDOW_CHUNKS || network.queuedBytes(nodeOf(to)) > QUEUE_BYTES_MAX) return;
    if (!this.#o.traffic.rate.allows(clock.now())) return;
    transfer.reading = true;
    const chunk = transfer.next;
    files.read(snapshot.id, chunk, (error, bytes) => {
      transfer.reading = false;
      const current = transfer.phase === 'sending' && transfer.number === number && transfer.next === chunk;
      if (!current || this.#transfers.get(to) !== transfer) return;
      if (bytes === null) {
        this.#fail(transfer, error?.message ?? 'cannot read the snapshot');
        return;
      }
      this.#o.traffic.rate.spend(bytes.length / this.patience.rateTimes(to));
      transfer.next = chunk + 1;
      if (
        this.#give(to, encodeSnapshotChunk({ group: this.#o.group, transfer: number, number: chunk }, bytes.length), [
          bytes,
        ])
      ) {
        this.#o.traffic.sentBytes += bytes.length;
      }
      this.#send(transfer, snapshot);
    });
  }

  /** The follower has all chunks, so the Raft core can now send its snapshot message. */
  #complete(transfer: Transfer, { index, term }: SnapshotInfo): void {
    this.#setPhase(transfer, 'held');
    this.#o.traffic.sent += 1;
    this.#o.logger.info('a follower has received the whole snapshot', { ...this.#facts(transfer.to), index });
    if (!this.#o.node.offerSnapshot(transfer.to, { index, term }))
      this.#fail(transfer, 'the log was compacted past the snapshot during the transfer');
  }

  #give(to: ReplicaId, sealed: Uint8Array, tail: Uint8Array[]): boolean {
    const taken = this.#o.network.send(nodeOf(to), sealed, tail);
    if (taken) this.#o.sent();
    return taken; // a dropped frame is detected by the response timeout
  }

  #fail(transfer: Transfer, why: string): void {
    this.#end(transfer);
    this.#notBefore.set(transfer.to, this.#o.clock.now() + RETRY_MS);
    this.#o.logger.warn('a snapshot transfer failed', { ...this.#facts(transfer.to), why });
    this.#o.node.snapshotFailed(transfer.to);
  }

  #facts(to: ReplicaId): Readonly<Record<string, number>> {
    return { peer: nodeOf(to), group: this.#o.group };
  }

  #setPhase(transfer: Transfer, phase: Phase): void {
    this.#o.traffic.streams += (isStream(phase) ? 1 : 0) - (isStream(transfer.phase) ? 1 : 0);
    transfer.phase = phase;
  }

  #end(transfer: Transfer): void {
    this.#setPhase(transfer, 'queued');
    this.#transfers.delete(transfer.to);
    this.#letGo(transfer);
  }

  #letGo(transfer: Transfer): void {
    if (transfer.snapshot !== null) this.#o.files.release(transfer.snapshot.id);
    transfer.snapshot = null;
  }
}

function isStream(phase: Phase): boolean {
  return phase === 'offered' || phase === 'sending';
}
