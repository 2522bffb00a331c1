import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import { NetworkFaults, type NetworkProfile } from '../../ts/simulation/network-faults.js';
import type { Prng } from '../../ts/simulation/prng.js';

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

/** A faulty network that can also corrupt frames. */
export class CorruptingNetworkFaults extends NetworkFaults {
  readonly #prng: Prng;
  readonly #pendingBitFlips = new Map<string, number>(); // the number of frames still to corrupt, by link

  constructor(profile: NetworkProfile, prng: Prng) {
    super(profile, prng);
    this.#prng = prng;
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

  override clear(): void {
    super.clear();
    this.#pendingBitFlips.clear();
  }
}

/** Returns whether the frame's tail has its own checksums. Byte 12 of the prefix is the frame kind. */
function tailHasOwnChecksums(frame: Uint8Array): boolean {
  return frame[12] === PEER_FRAME.raft || frame[12] === PEER_FRAME.snapshotChunk;
}
