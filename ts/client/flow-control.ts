// Limits what a client has in flight: over all groups (`InflightLimiter`), and for each write pipeline (`SendWindow`).
import { KiB, MiB } from '../base/limits.js';
import { QueueProgress } from './queue-progress.js';

/**
 * The maximum bytes in flight. It is checked before a frame (one batch) is sent, so the last frame may
 * overshoot it. It is well below a node's limit of 64 MiB per connection.
 */
export const INFLIGHT_BYTES_MAX = 16 * MiB;
const WINDOW_BYTES_MIN = 64 * KiB;
const WINDOW_BYTES_INITIAL = 2 * MiB;

/** A response that takes longer than this indicates congestion. */
const SLOW_MS = 500;

/** Counts the frames and their bytes that are in flight for all groups. Reads and writes each have one limiter. */
export class InflightLimiter {
  frames = 0;
  bytes = 0;
  /** When any group last responded. This restarts the timeouts of queued calls. */
  readonly progress = new QueueProgress();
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
  #windowBytes = WINDOW_BYTES_INITIAL;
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
    this.#windowBytes = Math.max(WINDOW_BYTES_MIN, this.#windowBytes / 2);
  }
}
