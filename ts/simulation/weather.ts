// What becomes of the frames between replicas: delays, losses, copies, another order, and ways that are clogged.
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../proto/peer-frames.js';
import { type Fate, isRaftFrame } from '../transport/memory-network.js';
import type { Chance } from './chance.js';

const LATE_MS = 2_000;
const LOST: Fate = { delays: [], inOrder: true };

export interface Damage {
  readonly byte: number;
  readonly bit: number;
  /** It is noticed only by who looks at the records or chunks of this frame. */
  readonly ownChecksum: boolean;
}

/** Delays of all frames, and the chances that one of Raft is lost, copied or overtaken. */
export type Climate = Readonly<Record<'latencyMs' | 'jitterMs' | 'loss' | 'duplication' | 'reordering', number>>;

export class Weather {
  /** False: nothing is lost, copied or out of order any more. */
  bad = true;
  readonly #options: Climate;
  readonly #chance: Chance;
  readonly #clogged = new Map<string, number>(); // way to ms
  readonly #flips = new Map<string, number>(); // way to frames

  constructor(options: Climate, chance: Chance) {
    this.#options = options;
    this.#chance = chance;
  }

  clog(from: number, to: number, ms: number): void {
    this.#clogged.set(`${from}>${to}`, ms);
  }

  unclog(from: number, to: number): void {
    this.#clogged.delete(`${from}>${to}`);
  }

  /** One bit changes in each of the next `frames` that arrive on this way. */
  flip(from: number, to: number, frames: number): void {
    this.#flips.set(`${from}>${to}`, frames);
  }

  /** Which bit of this frame changes on its way; null: none does. */
  damage(from: number, to: number, frame: Uint8Array): Damage | null {
    if (this.#flips.size === 0) return null;
    const way = `${from}>${to}`;
    const frames = this.#flips.get(way) ?? 0;
    if (frames === 0) return null;
    this.#flips.set(way, frames - 1);
    const c = this.#chance;
    const headEnd = PEER_PREFIX_BYTES + new DataView(frame.buffer, frame.byteOffset).getUint32(4, true);
    const parts = [0, PEER_PREFIX_BYTES, headEnd, frame.length];
    const part = c.below(headEnd < frame.length ? 3 : 2); // a tail may be much longer than the rest
    const byte = Math.floor(c.between(parts[part] ?? 0, parts[part + 1] ?? 0));
    return { byte, bit: 1 << c.below(8), ownChecksum: byte >= headEnd && hasOwnChecksum(frame) };
  }

  clear(): void {
    this.bad = false;
    this.#flips.clear();
    this.#clogged.clear();
  }

  fate(from: number, to: number, frame: Uint8Array): Fate {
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
