// The fault model for frames between nodes: delay, loss, duplication, reordering, bit flips and clogged (slow) links. A
// frame consists of a fixed prefix, a *head* with the encoded messages, and a *tail* with log entries or snapshot data.
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../proto/peer-frames.js';
import { type DeliveryPlan, isRaftFrame } from '../transport/memory-network.js';
import type { Prng } from './prng.js';

// The mean extra delays of a reordered frame, a duplicate, and an occasional very late duplicate.
const REORDER_DELAY_MS = 20;
const DUPLICATE_DELAY_MS = 10;
const LATE_DUPLICATE_DELAY_MS = 2_000;
const LOST: DeliveryPlan = { delays: [], inOrder: true };

export interface BitFlip {
  /** The offset of the byte in the frame. */
  readonly byte: number;
  /** A mask with one bit set. */
  readonly bit: number;
  /**
   * True if the bit is in a tail that the frame's checksum does not cover. Only the checksum of the log entry or
   * snapshot chunk then detects the flip.
   */
  readonly isInSelfChecksummedTail: boolean;
}

/**
 * The delay of all frames, and the probabilities that a Raft frame (one that carries Raft messages) is lost, duplicated
 * or reordered.
 */
export type NetworkProfile = Readonly<Record<'latencyMs' | 'jitterMs' | 'loss' | 'duplication' | 'reordering', number>>;

export class NetworkFaults {
  /** Whether Raft frames may be lost, duplicated or reordered. */
  isLossy = true;
  readonly #profile: NetworkProfile;
  readonly #prng: Prng;
  readonly #clogged = new Map<string, number>(); // extra delay in ms, by link
  readonly #pendingBitFlips = new Map<string, number>(); // the number of frames still to corrupt, by link

  constructor(options: NetworkProfile, prng: Prng) {
    this.#profile = options;
    this.#prng = prng;
  }

  /** Adds `ms` of delay to every frame on the link from `from` to `to`. */
  clog(from: number, to: number, ms: number): void {
    this.#clogged.set(`${from}>${to}`, ms);
  }

  unclog(from: number, to: number): void {
    this.#clogged.delete(`${from}>${to}`);
  }

  /** Flips one bit in each of the next `frames` frames on this link. */
  scheduleBitFlips(from: number, to: number, frames: number): void {
    this.#pendingBitFlips.set(`${from}>${to}`, frames);
  }

  /** Returns the bit to flip in this frame, or null if the frame arrives intact. */
  nextBitFlip(from: number, to: number, frame: Uint8Array): BitFlip | null {
    if (this.#pendingBitFlips.size === 0) return null;
    const link = `${from}>${to}`;
    const frames = this.#pendingBitFlips.get(link) ?? 0;
    if (frames === 0) return null;
    this.#pendingBitFlips.set(link, frames - 1);
    const prng = this.#prng;
    // The u32 at offset 4 of the prefix is the length of the head.
    const headEnd = PEER_PREFIX_BYTES + new DataView(frame.buffer, frame.byteOffset).getUint32(4, true);
    const boundaries = [0, PEER_PREFIX_BYTES, headEnd, frame.length];
    // Choose among prefix, head and tail (if there is one) first, because a long tail would otherwise receive almost
    // all flips.
    const section = prng.below(headEnd < frame.length ? 3 : 2);
    const byte = Math.floor(prng.between(boundaries[section] ?? 0, boundaries[section + 1] ?? 0));
    return { byte, bit: 1 << prng.below(8), isInSelfChecksummedTail: byte >= headEnd && tailHasOwnChecksums(frame) };
  }

  /** Ends all faults. */
  clear(): void {
    this.isLossy = false;
    this.#pendingBitFlips.clear();
    this.#clogged.clear();
  }

  /** Returns one delay for each copy of the frame that is delivered, and no delays if the frame is lost. */
  planDelivery(from: number, to: number, frame: Uint8Array): DeliveryPlan {
    const { latencyMs, jitterMs, loss, duplication, reordering } = this.#profile;
    const prng = this.#prng;
    let delay = latencyMs + jitterMs * prng.next();
    if (this.#clogged.size > 0) delay += this.#clogged.get(`${from}>${to}`) ?? 0;
    if (!this.isLossy || !isRaftFrame(frame)) return { delays: [delay], inOrder: true };
    if (loss > 0 && prng.chance(loss)) return LOST;
    if (reordering > 0 && prng.chance(reordering))
      return { delays: [delay + prng.exponential(REORDER_DELAY_MS)], inOrder: false };
    if (duplication > 0 && prng.chance(duplication))
      return {
        delays: [delay, delay + prng.exponential(prng.chance(0.1) ? LATE_DUPLICATE_DELAY_MS : DUPLICATE_DELAY_MS)],
        inOrder: false,
      };
    return { delays: [delay], inOrder: true };
  }
}

/** Returns whether the frame's tail has its own checksums. Byte 12 of the prefix is the frame kind. */
function tailHasOwnChecksums(frame: Uint8Array): boolean {
  return frame[12] === PEER_FRAME.raft || frame[12] === PEER_FRAME.snapshotChunk;
}
