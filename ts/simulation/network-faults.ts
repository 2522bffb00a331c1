// The fault model for frames between nodes: delay, loss, duplication, reordering and clogged (slow) links.
import { type DeliveryPlan, isRaftFrame } from '../transport/memory-network.js';
import type { Prng } from './prng.js';

// The mean extra delays of a reordered frame, a duplicate, and an occasional very late duplicate.
const REORDER_DELAY_MS = 20;
const DUPLICATE_DELAY_MS = 10;
const LATE_DUPLICATE_DELAY_MS = 2_000;
const LATE_DUPLICATE_PROBABILITY = 0.1;
const LOST: DeliveryPlan = { delays: [], inOrder: true };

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

  constructor(profile: NetworkProfile, prng: Prng) {
    this.#profile = profile;
    this.#prng = prng;
  }

  /** Adds `ms` of delay to every frame on the link from `from` to `to`. */
  clog(from: number, to: number, ms: number): void {
    this.#clogged.set(`${from}>${to}`, ms);
  }

  unclog(from: number, to: number): void {
    this.#clogged.delete(`${from}>${to}`);
  }

  /** Ends all faults. */
  clear(): void {
    this.isLossy = false;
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
    if (duplication > 0 && prng.chance(duplication)) {
      const meanMs = prng.chance(LATE_DUPLICATE_PROBABILITY) ? LATE_DUPLICATE_DELAY_MS : DUPLICATE_DELAY_MS;
      return { delays: [delay, delay + prng.exponential(meanMs)], inOrder: false };
    }
    return { delays: [delay], inOrder: true };
  }
}
