// Client-side flow control. A node limits the requests in flight per connection, so all Raft groups share that limit.
import { EraftError } from '../base/errors.js';
import { INFLIGHT_BYTES_MAX } from './writes/send-window.js';

/**
 * Counts the request frames (protocol messages) and their bytes that are in flight for all groups. Reads and writes
 * each have one limiter.
 */
export class InflightLimiter {
  frames = 0;
  bytes = 0;
  readonly #framesMax: () => number;
  readonly #hasSeveralGroups: () => boolean;

  /** @param hasSeveralGroups - Returns true if more than one group may be sending. */
  constructor(framesMax: () => number, hasSeveralGroups: () => boolean) {
    this.#framesMax = framesMax;
    this.#hasSeveralGroups = hasSeveralGroups;
  }

  get isFull(): boolean {
    return this.frames >= this.#framesMax() || this.bytes >= INFLIGHT_BYTES_MAX;
  }

  /**
   * Returns true if a group with this many frames and bytes in flight may send another frame. With several groups, a
   * group may send only while it uses less than is still free. It can therefore take only about half of the capacity
   * that the other groups do not use, so a group that does not respond cannot block them.
   */
  canSend(groupFrames: number, groupBytes: number): boolean {
    const framesLeft = this.#framesMax() - this.frames;
    const bytesLeft = INFLIGHT_BYTES_MAX - this.bytes;
    return this.#hasSeveralGroups()
      ? groupFrames < framesLeft && groupBytes < bytesLeft
      : framesLeft > 0 && bytesLeft > 0;
  }
}

/** Counts one group's frames and bytes in flight, and adds them to the totals of the shared `InflightLimiter`. */
export class GroupInflight {
  frames = 0;
  bytes = 0;
  readonly #limiter: InflightLimiter;

  constructor(limiter: InflightLimiter) {
    this.#limiter = limiter;
  }

  get hasCapacity(): boolean {
    return this.#limiter.canSend(this.frames, this.bytes);
  }

  acquire(bytes: number): void {
    this.frames++;
    this.bytes += bytes;
    this.#limiter.frames++;
    this.#limiter.bytes += bytes;
  }

  release(bytes: number): void {
    this.frames--;
    this.bytes -= bytes;
    this.#limiter.frames--;
    this.#limiter.bytes -= bytes;
  }
}

/** A group that has completed no request for this long may have lost its quorum. */
const STALL_MS = 500;

/**
 * Tracks how long calls have waited for one Raft group without progress. Once the client's queue of calls is half full,
 * new calls for a stalled group are rejected, which leaves the other half to the groups of other shards.
 */
export class StallDetector {
  /** When the current wait for progress began. Infinity if no call has arrived since the last progress. */
  #waitingSince = Number.POSITIVE_INFINITY;

  /**
   * Records a new call for the group. Throws ERAFT_OVERLOADED if the group is stalled and the client's queue is half
   * full. `isIdle` is true if the group has nothing queued or in flight, so that the wait starts with this call.
   */
  admit(
    { group, isIdle }: { readonly group: number; readonly isIdle: boolean },
    now: number,
    isQueueHalfFull: boolean,
  ): void {
    this.#waitingSince = isIdle ? now : Math.min(this.#waitingSince, now);
    if (!isQueueHalfFull || !this.isStalled(now)) return;
    throw new EraftError(
      'ERAFT_OVERLOADED',
      `shard ${group} is not responding, and the client's queue is at least half full. Retry later`,
    );
  }

  isStalled(now: number): boolean {
    return now - this.#waitingSince >= STALL_MS;
  }

  /** Records that the group has completed a request. */
  recordProgress(): void {
    this.#waitingSince = Number.POSITIVE_INFINITY;
  }
}
