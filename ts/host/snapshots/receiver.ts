import type { Clock } from '../../base/clock.js';
import type { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import { nodeOf } from '../../proto/replica-ids.js';
import { encodeSnapshotWant, type SnapshotChunk, type SnapshotOffer } from '../../proto/snapshot-frames.js';
import type { SnapshotMessage } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { SnapshotPoint } from '../../raft/ready.js';
import type { Network } from '../../transport/network.js';
import type { SnapshotFiles, SnapshotInfo } from './files.js';
import type { SnapshotTraffic } from './traffic.js';

const CHUNKS_WAITING_MAX = 4; // chunks not yet written; larger than any sender's window
/** The delay before a failed installation is retried. */
const RETRY_MS = 1_000;

export interface SnapshotReceiverOptions {
  readonly group: number;
  readonly node: Pick<RaftNode, 'term' | 'leader' | 'commit' | 'installing' | 'termAt'>;
  readonly files: SnapshotFiles;
  readonly traffic: SnapshotTraffic;
  readonly network: Network;
  readonly clock: Clock;
  readonly logger: Logger;
  /** Must be called after a frame was queued. */
  readonly sent: () => void;
}

interface Incoming {
  /** The sender's node id. */
  from: number;
  offer: SnapshotOffer;
  /** The next chunk to accept, or -1 while that is unknown. Earlier chunks are written or being written. */
  expected: number;
  waiting: number;
}

/**
 * Receives one snapshot at a time from the leader. An offer of a different snapshot replaces the transfer in progress.
 *
 * SAFETY: bytes from the network are about to replace the replica's whole state.
 * Claim:   the Raft core learns of a snapshot only when all of it is received, verified and durable, and the old state
 *          is untouched until then. No string from a peer is used as a file name.
 * Why:     chunks are written to a separate file, named by index and term. Each chunk's checksum and position are
 *          verified, and the last chunk is verified against all others, before the file counts as complete. `mayStep`
 *          withholds the Raft snapshot message until then.
 * Assumes: native/core/src/snapshot/receiver.rs performs these checks. Installation verifies the whole file again.
 * Tested:  test/host/snapshot-transfer.test.ts
 */
export class SnapshotReceiver {
  readonly #o: SnapshotReceiverOptions;
  #incoming: Incoming | null = null;
  #complete: SnapshotInfo | null = null; // a completely received snapshot, pinned until it is installed or obsolete
  #notBefore = Number.NEGATIVE_INFINITY;

  constructor(options: SnapshotReceiverOptions) {
    this.#o = options;
  }

  onOffer(from: number, offer: SnapshotOffer): void {
    const { index, logTerm: term, id, chunks, bytes, transfer } = offer;
    const refused = this.#refusal(from, offer);
    if (refused !== '') {
      this.#answer(from, transfer, 0, refused);
      return;
    }
    const known = this.#incoming;
    if (known !== null && known.offer.id === id && known.offer.bytes === bytes) {
      // The same snapshot is offered again, after a reconnection or a lost frame.
      known.from = from;
      known.offer = offer;
      if (known.expected >= 0) this.#answer(from, transfer, known.expected, '');
      return;
    }
    const incoming: Incoming = { from, offer, expected: -1, waiting: 0 };
    this.#incoming = incoming;
    this.#o.files.receive({ index, term, id, chunks, bytes }, (error, next) => {
      if (next === null || this.#incoming !== incoming) {
        this.#abandon(incoming, error);
        return;
      }
      incoming.expected = next;
      const { group, logger } = this.#o;
      logger.info('receiving a snapshot', { peer: incoming.from, group, index, chunks, next });
      this.#onNext(incoming, next);
    });
  }

  onChunk(from: number, { transfer, number }: SnapshotChunk, chunk: Uint8Array): void {
    const incoming = this.#incoming;
    if (incoming === null || incoming.from !== from || incoming.offer.transfer !== transfer) return;
    // Ignore duplicate and out-of-order chunks. The sender times out, offers again, and learns where to resume.
    if (number !== incoming.expected || incoming.waiting >= CHUNKS_WAITING_MAX) return;
    incoming.expected += 1;
    incoming.waiting += 1;
    this.#o.traffic.receivedBytes += chunk.length;
    this.#o.files.receiveChunk(number, chunk, (error, next) => {
      incoming.waiting -= 1;
      if (next === null || this.#incoming !== incoming) this.#abandon(incoming, error);
      else this.#onNext(incoming, next);
    });
  }

  /** Returns the complete local snapshot at the given index and term, or null if there is none. */
  held({ index, term }: SnapshotPoint): SnapshotInfo | null {
    for (const info of [this.#complete, this.#o.files.latest()]) {
      if (info !== null && info.index === index && info.term === term) return info;
    }
    return null;
  }

  /**
   * Returns whether a snapshot message may be passed to the Raft core: if the snapshot is complete, or the core will
   * ignore it.
   */
  mayStep(m: SnapshotMessage): boolean {
    const { node, clock } = this.#o;
    const needless = m.term < node.term || m.index <= node.commit || node.termAt(m.index) === m.logTerm;
    if (needless || node.installing) return true;
    if (clock.now() < this.#notBefore) return false;
    if (this.held({ index: m.index, term: m.logTerm }) !== null) return true;
    this.#answer(nodeOf(m.from), 0, 0, 'ERAFT_SNAPSHOT_LOST: the follower does not have this snapshot');
    return false;
  }

  /** Discards received snapshots that log replication has made obsolete. */
  advance(): void {
    const { commit, installing } = this.#o.node;
    if (installing) return;
    if (this.#complete !== null && this.#complete.index <= commit) this.#letGo();
    if (this.#incoming !== null && this.#incoming.offer.index <= commit) this.#incoming = null;
  }

  /** The progress of the incoming snapshot, for the node's status. Empty if there is none. */
  get remark(): string {
    const incoming = this.#incoming;
    if (incoming === null || incoming.expected < 0) return '';
    const { index, bytes, chunks } = incoming.offer;
    const percent = Math.floor((100 * incoming.expected) / chunks);
    return `this replica is far behind and is receiving a snapshot at index ${index}: ${percent}% of ${bytes} bytes received`;
  }

  onInstalled(done: boolean): void {
    if (!done) this.#notBefore = this.#o.clock.now() + RETRY_MS;
    this.#incoming = null;
    this.#letGo();
  }

  #refusal(from: number, { term, index }: SnapshotOffer): string {
    const { node } = this.#o;
    if (term !== node.term || nodeOf(node.leader) !== from) return 'ERAFT_NOT_LEADER: the follower has a different term or leader';
    if (index <= node.commit) return `ERAFT_BAD_REQUEST: the follower has already committed index ${node.commit}`;
    return node.installing ? 'ERAFT_OVERLOADED: another snapshot is being installed' : '';
  }

  #onNext(incoming: Incoming, next: number): void {
    const { from, offer } = incoming;
    if (next === offer.chunks) this.#keep(offer.id);
    this.#answer(from, offer.transfer, next, '');
  }

  /** Pins a completely received snapshot, so that it is not deleted if a newer one is created locally. */
  #keep(id: string): void {
    const { files } = this.#o;
    const latest = files.latest();
    if (latest?.id !== id || this.#complete?.id === id) return;
    this.#letGo();
    files.hold(id);
    this.#complete = latest;
  }

  #letGo(): void {
    if (this.#complete !== null) this.#o.files.release(this.#complete.id);
    this.#complete = null;
  }

  /**
   * Ends a transfer after a disk error or an invalid chunk, unless it was superseded. The stored chunks are reused if
   * the snapshot is offered again.
   */
  #abandon(incoming: Incoming, error: EraftError | null): void {
    if (this.#incoming !== incoming) return;
    this.#incoming = null;
    const { from, offer } = incoming;
    const why = error === null ? 'ERAFT_FAILED: the snapshot was not accepted' : `${error.code}: ${error.message}`;
    this.#answer(from, offer.transfer, 0, why);
    const { group, logger } = this.#o;
    logger.warn('refused a snapshot', { peer: from, group, index: offer.index, error });
  }

  #answer(to: number, transfer: number, next: number, refused: string): void {
    if (this.#o.network.send(to, encodeSnapshotWant({ group: this.#o.group, transfer, next, refused }), []))
      this.#o.sent();
  }
}
