// Client-side flow control. A node limits the requests in flight per connection, so all Raft groups share that limit.
import { EraftError } from '../base/errors.js';
import { INFLIGHT_BYTES_MAX } from './writes/send-window.js';

/** Counts the frames and bytes in flight for all groups. Reads and writes each have one limiter. */
export class Traffic {
  frames = 0;
  bytes = 0;
  readonly #framesMax: () => number;
  readonly #isShared: () => boolean;

  /** @param isShared - Returns true if more than one group may be sending. */
  constructor(framesMax: () => number, isShared: () => boolean) {
    this.#framesMax = framesMax;
    this.#isShared = isShared;
  }

  get isFull(): boolean {
    return this.frames >= this.#framesMax() || this.bytes >= INFLIGHT_BYTES_MAX;
  }

  /**
   * Returns true if a group with this many frames and bytes in flight may send another frame.
   *
   * With several groups, each must leave as much capacity free as it uses. A group that has lost its quorum and does
   * not respond therefore cannot block the others.
   */
  admits(frames: number, bytes: number): boolean {
    const framesLeft = this.#framesMax() - this.frames;
    const bytesLeft = INFLIGHT_BYTES_MAX - this.bytes;
    return this.#isShared() ? frames < framesLeft && bytes < bytesLeft : framesLeft > 0 && bytesLeft > 0;
  }
}

/** One group's share of an `InflightLimiter`. */
export class Lane {
  frames = 0;
  bytes = 0;
  readonly #traffic: Traffic;

  constructor(traffic: Traffic) {
    this.#traffic = traffic;
  }

  get hasRoom(): boolean {
    return this.#traffic.admits(this.frames, this.bytes);
  }

  enter(bytes: number): void {
    this.frames++;
    this.bytes += bytes;
    this.#traffic.frames++;
    this.#traffic.bytes += bytes;
  }

  leave(bytes: number): void {
    this.frames--;
    this.bytes -= bytes;
    this.#traffic.frames--;
    this.#traffic.bytes -= bytes;
  }
}

/** A group that has completed no request for this long may have lost its quorum. */
const SILENT_MS = 500;

/**
 * Tracks how long calls have waited for a group without progress. Calls for a stalled group may fill only half of the
 * client's queue, which leaves the other half to other shards.
 */
export class Silence {
  #since = Number.POSITIVE_INFINITY;

  /**
   * Records a new call for the group. Throws ERAFT_OVERLOADED if the group is stalled and the client's queue is half
   * full.
   */
  admit(
    { group, isQuiet }: { readonly group: number; readonly isQuiet: boolean },
    now: number,
    isCrowded: boolean,
  ): void {
    this.#since = isQuiet ? now : Math.min(this.#since, now);
    if (!isCrowded || !this.isLong(now)) return;
    throw new EraftError(
      'ERAFT_OVERLOADED',
      `shard ${group} is not responding, and the client's queue is at least half full. Retry later`,
    );
  }

  isLong(now: number): boolean {
    return now - this.#since >= SILENT_MS;
  }

  /** Records that the group has completed a request. */
  end(): void {
    this.#since = Number.POSITIVE_INFINITY;
  }
}
