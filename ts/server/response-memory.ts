// Accounts for the memory held by responses that clients have not yet read. Derives each connection's send capacity
// (how large a response may be produced for it now), and disconnects stalled clients when that memory is exhausted.

import type { Clock } from '../base/clock.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../base/send-capacity.js';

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

  /**
   * Records that `reader` now has `unreadBytes` outstanding. `disconnect` is called if the reader has to be evicted.
   * Passing zero bytes unregisters the reader.
   */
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
