// Client-side flow control. A node limits the requests in flight per connection, so all Raft groups share that limit.
import { EraftError } from '../base/errors.js';
import { KiB, MiB } from '../base/limits.js';

/**
 * The maximum bytes in flight. It is checked before a frame (one batch of writes) is sent, so the last frame may
 * overshoot it. It is well below a node's limit of 64 MiB per connection.
 */
export const INFLIGHT_BYTES_MAX = 16 * MiB;
const INFLIGHT_BYTES_MIN = 64 * KiB;
const INFLIGHT_BYTES_INITIAL = 2 * MiB;

/** A response that takes longer than this indicates congestion. */
const SLOW_MS = 500;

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

/**
 * Congestion control for the writes that a client sends to one Raft group.
 *
 * Limits the bytes in flight to what the cluster can acknowledge in about half a second. Further writes would only
 * queue on the node, time out and be resent. It is better that they wait in the client, where a write that times out
 * has certainly not been applied.
 *
 * The window is halved after a slow response or an overload error, at most once for the requests that were in flight
 * together. Otherwise it grows by a quarter per round trip. Unlike TCP, it thus reacts to delay rather than loss,
 * because the bottleneck is a queue on the node.
 */
export class SendWindow {
  #windowBytes = INFLIGHT_BYTES_INITIAL;
  #lastShrunkAt = Number.NEGATIVE_INFINITY;

  /** Returns true if another frame may be sent. This is always the case when nothing is in flight. */
  canSend(inflightBytes: number): boolean {
    return inflightBytes < this.#windowBytes;
  }

  /** @param requestBytes - The size of the request that was answered. */
  onResponse(requestBytes: number, sentAt: number, now: number): void {
    if (now - sentAt > SLOW_MS) this.onCongestion(sentAt, now);
    else if (this.#windowBytes < INFLIGHT_BYTES_MAX)
      this.#windowBytes = Math.min(INFLIGHT_BYTES_MAX, this.#windowBytes + requestBytes / 4);
  }

  /** Halves the window, unless it has already been halved since `sentAt`. */
  onCongestion(sentAt: number, now: number): void {
    if (sentAt <= this.#lastShrunkAt) return;
    this.#lastShrunkAt = now;
    this.#windowBytes = Math.max(INFLIGHT_BYTES_MIN, this.#windowBytes / 2);
  }
}
