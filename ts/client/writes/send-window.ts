// Congestion control for the writes that a client sends to one Raft group.
import { KiB, MiB } from '../../base/limits.js';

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
