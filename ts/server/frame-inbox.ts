// The requests of a WebSocket connection that wait while it is paused.

import { leavesEnoughFree } from '../base/pool.js';
import { splitBundle } from '../proto/bundle.js';
import { FRAME_HEADER_BYTES } from '../proto/frame.js';
import { copySlice } from '../proto/table-reader.js';
import type { ConnectionEvents } from './backends/backend.js';
import type { RequestPool } from './pools.js';

/** The estimated overhead of one frame or request: its object, its list entry and its callback. */
export const ITEM_OVERHEAD_BYTES = 256;

/** One connection's limit on *truncated* frames, of which only the header is queued. */
const TRUNCATED_FRAMES_MAX = 1_024;
/** The truncated frames of all connections may exceed the pool's capacity by this fraction. */
const TRUNCATED_FRACTION = 0.25;
const TRUNCATED_FRAME_BYTES = FRAME_HEADER_BYTES + ITEM_OVERHEAD_BYTES;

type QueuedFrame = Readonly<{ bytes: Uint8Array; isBinary: boolean; isTruncated: boolean; cost: number }>;

/**
 * Delivers a connection's WebSocket frames in order. While paused, it queues up to `bytesMax` bytes of them, because
 * neither uWebSockets.js nor ws can stop reading at a frame boundary. If the pool has no room for a frame, only its
 * header is queued, so that the connection can reject it after the frames before it.
 */
export class FrameInbox {
  readonly #bytesMax: number;
  /** The memory limit that all connections share. Queued frames count against it. */
  readonly #requestMemory: RequestPool;
  readonly #deliver: ConnectionEvents['onFrame'];
  #paused = false;
  #isClosed = false;
  #queue: QueuedFrame[] = [];
  /** Counts truncated frames with their original size. */
  #queuedBytes = 0;
  /** What the whole frames have taken from the pool. */
  #heldBytes = 0;
  #truncatedFrames = 0;

  constructor(bytesMax: number, requestMemory: RequestPool, deliver: ConnectionEvents['onFrame']) {
    this.#bytesMax = bytesMax;
    this.#requestMemory = requestMemory;
    this.#deliver = deliver;
  }

  /**
   * Delivers or queues the frames of a message. A malformed bundle is delivered whole, and the connection rejects it.
   *
   * SAFETY: a bundle bypasses no permission, limit or pause.
   * Why:    it is split before all of them, and each of its frames takes the path of a frame that arrives alone.
   * Tested: test/integration/server/bundles.test.ts
   *
   * @param bytes - Valid only during the call, so it is copied if it is queued.
   * @returns False if the queue is full. Frames are then lost, and the caller must close the connection.
   */
  receive(bytes: Uint8Array, isBinary: boolean): boolean {
    const frames = isBinary ? splitBundle(bytes) : undefined;
    if (frames === undefined) return this.#receiveFrame(bytes, isBinary);
    return frames.every((frame) => this.#receiveFrame(frame, isBinary));
  }

  #receiveFrame(bytes: Uint8Array, isBinary: boolean): boolean {
    if (this.#isClosed) return true;
    if (!this.#paused && this.#queue.length === 0) {
      this.#deliver(bytes, isBinary);
      return true;
    }
    // The overhead stands for the queue's own memory per frame, so that tiny frames are limited too.
    const cost = bytes.length + ITEM_OVERHEAD_BYTES;
    if (this.#queuedBytes + cost > this.#bytesMax) return false;
    const memory = this.#requestMemory;
    const isTruncated = !memory.admits(cost, /* holder */ undefined, /* heldByConnection */ this.#heldBytes);
    if (isTruncated && !this.#admitsTruncatedFrame()) {
      memory.evictions += 1;
      this.close();
      return false;
    }
    const length = isTruncated ? Math.min(bytes.length, FRAME_HEADER_BYTES) : bytes.length;
    const frame = { bytes: copySlice(bytes, 0, length), isBinary, isTruncated, cost };
    this.#count(frame, 1);
    this.#queue.push(frame);
    return true;
  }

  #admitsTruncatedFrame(): boolean {
    const { capacity, usedByTruncated } = this.#requestMemory;
    const free = TRUNCATED_FRACTION * capacity - usedByTruncated - TRUNCATED_FRAME_BYTES;
    const held = this.#truncatedFrames * TRUNCATED_FRAME_BYTES;
    return this.#truncatedFrames < TRUNCATED_FRAMES_MAX && leavesEnoughFree(free, held, /* heldByUser */ 0);
  }

  pause(): void {
    this.#paused = true;
  }

  /** Delivers the queued frames. Returns false if the `deliver` callback called `pause` again. */
  resume(): boolean {
    this.#paused = false;
    while (!this.#paused) {
      const next = this.#queue.shift();
      if (next === undefined) return true;
      this.#count(next, -1);
      this.#deliver(next.bytes, next.isBinary, next.isTruncated);
    }
    return false;
  }

  /** Discards the queued frames and all later ones. The connection may close in the middle of a bundle. */
  close(): void {
    this.#isClosed = true;
    for (const frame of this.#queue.splice(0)) this.#count(frame, -1);
  }

  #count({ cost, isTruncated }: QueuedFrame, sign: 1 | -1): void {
    this.#queuedBytes += sign * cost;
    if (isTruncated) {
      this.#truncatedFrames += sign;
      this.#requestMemory.usedByTruncated += sign * TRUNCATED_FRAME_BYTES;
    } else {
      this.#heldBytes += sign * cost;
      this.#requestMemory.adjust(sign * cost);
    }
  }
}

/** The close code (policy violation, RFC 6455) and reason for a connection whose inbox overflowed. */
export const INBOX_FULL = { code: 1008, reason: 'too many requests sent without reading the responses' } as const;
