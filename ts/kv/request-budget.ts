import { NumberMap } from '../base/number-map.js';
import type { FairShare } from './auth/quota.js';

/** The shard and the user on whose behalf a request uses a budget. */
export interface BudgetUser {
  readonly group: number;
  readonly fairShare: FairShare | undefined;
}

interface Usage {
  frames: number;
  bytes: number;
}

/** The fraction of a budget that a group may use even if other groups have exhausted it. */
const GROUP_MINIMUM = 1 / 16;
/** Together, these minimums may raise the usage to this multiple of the limits. */
const OVERDRAFT_MAX = 1.25;

/**
 * Limits the number and the total size of some class of pending requests. All shards and users of a node share a
 * budget, but none of them can starve the others: a stalled shard can fill the budget, but the other shards keep a
 * minimum, and a user gets at most its `FairShare`.
 */
export class RequestBudget {
  readonly framesMax: number;
  readonly bytesMax: number;
  /** The number of requests that are charged to this budget. Each request arrives as one frame. */
  frames = 0;
  bytes = 0;
  readonly #usageByGroup = new NumberMap<Usage>();
  /** The map keys under which a `FairShare` counts its user's frames and bytes in this budget. */
  readonly #pools = { frames: {}, bytes: {} };

  constructor(framesMax: number, bytesMax: number) {
    this.framesMax = framesMax;
    this.bytesMax = bytesMax;
  }

  hasCapacityFor({ group, fairShare }: BudgetUser, bytes: number): boolean {
    // The more a user already holds, the more of the budget it must leave free for other users: its reserve.
    const requiredFrames = this.frames + 1 + (fairShare?.requiredReserve(this.#pools.frames) ?? 0);
    const requiredBytes = this.bytes + bytes + (fairShare?.requiredReserve(this.#pools.bytes) ?? 0);
    if (this.#fits(requiredFrames, requiredBytes, 1)) return true;
    const usage = this.#usageByGroup.get(group) ?? { frames: 0, bytes: 0 };
    return (
      this.#fits(usage.frames + 1, usage.bytes + bytes, GROUP_MINIMUM) &&
      this.#fits(requiredFrames, requiredBytes, OVERDRAFT_MAX)
    );
  }

  /** Charges a request if `frames` and `bytes` are positive, and releases it if they are negative. */
  adjust({ group, fairShare }: BudgetUser, frames: number, bytes: number): void {
    this.frames += frames;
    this.bytes += bytes;
    fairShare?.adjustUsage(this.#pools.frames, frames);
    fairShare?.adjustUsage(this.#pools.bytes, bytes);
    const usage = this.#usageByGroup.get(group);
    if (usage === undefined) this.#usageByGroup.add(group, { frames, bytes });
    else if (usage.frames + frames === 0) this.#usageByGroup.remove(group);
    else {
      usage.frames += frames;
      usage.bytes += bytes;
    }
  }

  #fits(frames: number, bytes: number, fraction: number): boolean {
    return frames <= fraction * this.framesMax && bytes <= fraction * this.bytesMax;
  }
}
