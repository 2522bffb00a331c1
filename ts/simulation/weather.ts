// The fault model for frames between nodes: delay, loss, duplication, reordering, bit flips and clogged links.
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../proto/peer-frames.js';
import { type DeliveryPlan, isRaftFrame } from '../transport/memory-network.js';
import type { Chance } from './chance.js';

const LATE_MS = 2_000;
const LOST: DeliveryPlan = { delays: [], inOrder: true };

export interface Damage {
  readonly byte: number;
  readonly bit: number;
  /** True if the frame checksum does not cover the bit, so that only the checksum of its record or chunk detects it. */
  readonly ownChecksum: boolean;
}

/** The delay of all frames, and the probabilities that a Raft frame is lost, duplicated or reordered. */
export type Climate = Readonly<Record<'latencyMs' | 'jitterMs' | 'loss' | 'duplication' | 'reordering', number>>;

export class Weather {
  /** Whether Raft frames may be lost, duplicated or reordered. */
  bad = true;
  readonly #options: Climate;
  readonly #chance: Chance;
  readonly #clogged = new Map<string, number>(); // extra delay in ms, by link
  readonly #flips = new Map<string, number>(); // the number of frames still to corrupt, by link

  constructor(options: Climate, chance: Chance) {
    this.#options = options;
    this.#chance = chance;
  }

  /** Adds `ms` of delay to every frame on the link from `from` to `to`. */
  clog(from: number, to: number, ms: number): void {
    this.#clogged.set(`${from}>${to}`, ms);
  }

  unclog(from: number, to: number): void {
    this.#clogged.delete(`${from}>${to}`);
  }

  /** Flips one bit in each of the next `frames` frames on this link. */
  flip(from: number, to: number, frames: number): void {
    this.#flips.set(`${from}>${to}`, frames);
  }

  /** Returns the bit to flip in this frame, or null if the frame arrives intact. */
  damage(from: number, to: number, frame: Uint8Array): Damage | null {
    if (this.#flips.size === 0) return null;
    const way = `${from}>${to}`;
    const frames = this.#flips.get(way) ?? 0;
    if (frames === 0) return null;
    this.#flips.set(way, frames - 1);
    const c = this.#chance;
    const headEnd = PEER_PREFIX_BYTES + new DataView(frame.buffer, frame.byteOffset).getUint32(4, true);
    const parts = [0, PEER_PREFIX_BYTES, headEnd, frame.length];
    // Choose among prefix, head and tail first, because a long tail would otherwise receive almost all flips.
    const part = c.below(headEnd < frame.length ? 3 : 2);
    const byte = Math.floor(c.between(parts[part] ?? 0, parts[part + 1] ?? 0));
    return { byte, bit: 1 << c.below(8), ownChecksum: byte >= headEnd && hasOwnChecksum(frame) };
  }

  clear(): void {
    this.bad = false;
    this.#flips.clear();
    this.#clogged.clear();
  }

  /** Decides when each copy of a frame is delivered. No copies means that the frame is lost. */
  fate(from: number, to: number, frame: Uint8Array): DeliveryPlan {
    const { latencyMs, jitterMs, loss, duplication, reordering } = this.#options;
    const c = this.#chance;
    let delay = latencyMs + jitterMs * c.next();
    if (this.#clogged.size > 0) delay += this.#clogged.get(`${from}>${to}`) ?? 0;
    if (!this.bad || !isRaftFrame(frame)) return { delays: [delay], inOrder: true };
    if (loss > 0 && c.chance(loss)) return LOST;
    if (reordering > 0 && c.chance(reordering)) return { delays: [delay + c.exponential(20)], inOrder: false };
    if (duplication > 0 && c.chance(duplication))
      return { delays: [delay, delay + c.exponential(c.chance(0.1) ? LATE_MS : 10)], inOrder: false };
    return { delays: [delay], inOrder: true };
  }
}

function hasOwnChecksum(frame: Uint8Array): boolean {
  return frame[12] === PEER_FRAME.raft || frame[12] === PEER_FRAME.snapshotChunk;
}
