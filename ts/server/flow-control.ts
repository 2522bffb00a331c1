// Flow control for WebSocket and HTTP clients: accounts for the requests that are queued or in flight, and for the
// responses that clients have not yet read.
import type { Clock } from '../base/clock.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../base/send-capacity.js';
import { splitBundle } from '../proto/bundle.js';
import { copySlice } from '../proto/table-reader.js';

/** Counts the requests or connections that a shutdown waits for. */
export class DrainCounter {
  value = 0;
  #onZero: (() => void) | undefined;

  add(delta: number): void {
    this.value += delta;
    if (this.value === 0) this.#onZero?.();
  }

  /** Resolves when the count is zero, or after `timeoutMs`. Supports one waiter at a time. */
  drained(clock: Clock, timeoutMs: number): Promise<void> {
    if (this.value === 0) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = clock.after(timeoutMs, resolve);
      this.#onZero = () => {
        timer.cancel();
        resolve();
      };
    });
  }
}

/** The estimated overhead of one frame or request: its object, its list entry and its callback. */
export const ITEM_OVERHEAD_BYTES = 256;

/**
 * One memory limit for the requests of all connections. A connection may hold no more than the amount that is still
 * free. Busy connections therefore cannot take all of the memory, and a new connection can still make progress.
 */
export class RequestMemory {
  readonly bytesMax: number;
  usedBytes = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  /**
   * Reserves `bytes`. Returns false, and reserves nothing, if less than `connectionBytes` would remain free.
   *
   * @param connectionBytes - The bytes that the same connection has already reserved.
   */
  tryReserve(bytes: number, connectionBytes: number): boolean {
    if (this.usedBytes + connectionBytes + bytes > this.bytesMax) return false;
    this.usedBytes += bytes;
    return true;
  }

  release(bytes: number): void {
    this.usedBytes -= bytes;
  }
}

/**
 * Delivers a connection's WebSocket frames in order. While paused, it queues up to `bytesMax` bytes of them, because
 * neither uWebSockets.js nor ws can stop reading at a frame boundary.
 */
export class FrameInbox {
  readonly #bytesMax: number;
  /** The memory limit that all connections share. Queued frames count against it. */
  readonly #requestMemory: RequestMemory;
  readonly #deliver: (bytes: Uint8Array, isBinary: boolean) => void;
  #paused = false;
  #isClosed = false;
  #queue: { readonly bytes: Uint8Array; readonly isBinary: boolean }[] = [];
  #queuedBytes = 0;

  constructor(bytesMax: number, requestMemory: RequestMemory, deliver: (bytes: Uint8Array, isBinary: boolean) => void) {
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
    // `tryReserve` fails unless as much shared memory stays free as this connection already holds, so that one
    // connection cannot take all of it.
    if (this.#queuedBytes + cost > this.#bytesMax || !this.#requestMemory.tryReserve(cost, this.#queuedBytes))
      return false;
    this.#queuedBytes += cost;
    this.#queue.push({ bytes: copySlice(bytes, 0, bytes.length), isBinary });
    return true;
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
      this.#release(next.bytes.length + ITEM_OVERHEAD_BYTES);
      this.#deliver(next.bytes, next.isBinary);
    }
    return false;
  }

  /** Discards the queued frames and all later ones. The connection may close in the middle of a bundle. */
  close(): void {
    this.#isClosed = true;
    this.#queue = [];
    this.#release(this.#queuedBytes);
  }

  #release(bytes: number): void {
    this.#queuedBytes -= bytes;
    this.#requestMemory.release(bytes);
  }
}

/** The close code (policy violation, RFC 6455) and reason for a connection whose inbox overflowed. */
export const INBOX_FULL = { code: 1008, reason: 'too many requests sent without reading the responses' } as const;

/**
 * While the memory is exhausted, clients that have read nothing for this long are disconnected, longest-stalled first.
 */
const EVICTION_DELAY_MS = 1_000;

interface ReaderState {
  bytes: number;
  /** The time at which the client last read data. */
  lastReadAt: number;
  readonly disconnect: () => void;
}

/**
 * One memory limit for the unread responses of all connections (*readers*). Each may hold as many bytes as are
 * currently free, so slow readers get large shares if they are few, and small shares if they are many (Choudhury and
 * Hahne 1998, *Dynamic queue length thresholds*).
 */
export class ResponseMemory {
  readonly bytesMax: number;
  usedBytes = 0;
  /** Called whenever a client has read data, so that the node can resume work that it postponed for lack of memory. */
  onRead: () => void = () => undefined;
  /** The connections that have unread responses. Ordered by `lastReadAt`, oldest first. */
  readonly #readers = new Map<object, ReaderState>();
  readonly #clock: Clock;
  #isEvictionScheduled = false;

  constructor(bytesMax: number, clock: Clock) {
    this.bytesMax = bytesMax;
    this.#clock = clock;
  }

  /**
   * Returns the send capacity of a connection that has `unreadBytes` outstanding: responses of `any` size, only `small`
   * ones (up to SMALL_RESPONSE_BYTES), or `none`.
   *
   * A client that has read nearly everything still gets small responses when the memory is exhausted, so that it need
   * not wait for stalled clients to be disconnected. Each such client can hold up to 2 × SMALL_RESPONSE_BYTES: its
   * unread bytes and one more response. The number of these clients is limited, so that together they exceed the limit
   * by at most `bytesMax`.
   */
  sendCapacityFor(unreadBytes: number): SendCapacity {
    if (unreadBytes < this.bytesMax - this.usedBytes) return 'any';
    const hasFewReaders = this.#readers.size < this.bytesMax / (2 * SMALL_RESPONSE_BYTES);
    return hasFewReaders && unreadBytes < SMALL_RESPONSE_BYTES ? 'small' : 'none';
  }

  /** Records that `reader` now has `unreadBytes` outstanding. `disconnect` is called if it has to be evicted. */
  setUnreadBytes(reader: object, unreadBytes: number, disconnect: () => void): void {
    const state = this.#readers.get(reader);
    const previousBytes = state?.bytes ?? 0;
    if (unreadBytes === previousBytes) return;
    this.usedBytes += unreadBytes - previousBytes;
    if (unreadBytes === 0) this.#readers.delete(reader);
    else if (state === undefined)
      this.#readers.set(reader, { bytes: unreadBytes, lastReadAt: this.#clock.now(), disconnect });
    else {
      state.bytes = unreadBytes;
      if (unreadBytes < previousBytes) this.#markProgress(reader, state);
    }
    if (unreadBytes < previousBytes) this.onRead();
    else if (this.usedBytes >= this.bytesMax) this.#scheduleEviction();
  }

  release(reader: object): void {
    this.setUnreadBytes(reader, 0, () => undefined);
  }

  #markProgress(reader: object, state: ReaderState): void {
    state.lastReadAt = this.#clock.now();
    this.#readers.delete(reader);
    this.#readers.set(reader, state);
  }

  /** After EVICTION_DELAY_MS, disconnects stalled clients until the usage is below the limit. */
  #scheduleEviction(): void {
    if (this.#isEvictionScheduled) return;
    this.#isEvictionScheduled = true;
    this.#clock.after(EVICTION_DELAY_MS, () => {
      this.#isEvictionScheduled = false;
      const now = this.#clock.now();
      let remainingBytes = this.usedBytes; // `usedBytes` itself may drop only later, once the connections have closed
      for (const { bytes, lastReadAt, disconnect } of [...this.#readers.values()]) {
        if (remainingBytes < this.bytesMax || now - lastReadAt < EVICTION_DELAY_MS) break;
        remainingBytes -= bytes;
        disconnect();
      }
      if (this.usedBytes >= this.bytesMax) this.#scheduleEviction();
    });
  }
}
