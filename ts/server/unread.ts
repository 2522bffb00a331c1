// Accounts for the responses that clients have not yet read. It derives each connection's send capacity, and
// disconnects stalled clients when the memory is exhausted.

import type { Clock } from '../base/clock.js';
import { type SendCapacity, SMALL_RESPONSE_BYTES } from '../base/room.js';

/**
 * While the memory is exhausted, clients that have read nothing for this long are disconnected, longest-stalled first.
 */
const PATIENCE_MS = 1_000;

interface Holder {
  bytes: number;
  /** The time at which the client last read data. */
  movedAt: number;
  readonly cutOff: () => void;
}

/**
 * One memory limit for the unread responses of all connections. Each connection may use as much as remains free, so a
 * few slow readers get a large share and many get small ones (Choudhury and Hahne 1998, *Dynamic queue length
 * thresholds*).
 */
export class Unread {
  readonly bytesMax: number;
  bytes = 0;
  /** Called whenever a client has read data. */
  onRead: () => void = () => undefined;
  /** Ordered by `lastReadAt`, oldest first. */
  readonly #holders = new Map<object, Holder>();
  readonly #clock: Clock;
  #pressed = false;

  constructor(bytesMax: number, clock: Clock) {
    this.bytesMax = bytesMax;
    this.#clock = clock;
  }

  /**
   * Returns the send capacity of a connection that has `unreadBytes` outstanding. A client that has read nearly
   * everything still gets small responses when the memory is exhausted, so that it need not wait for stalled clients to
   * be disconnected. This exception uses at most another `bytesMax`.
   */
  roomFor(bytes: number): SendCapacity {
    if (bytes < this.bytesMax - this.bytes) return 'any';
    const isFew = this.#holders.size < this.bytesMax / (2 * SMALL_RESPONSE_BYTES);
    return isFew && bytes < SMALL_RESPONSE_BYTES ? 'small' : 'none';
  }

  /**
   * Records that `reader` now has `unreadBytes` outstanding. `disconnect` evicts it, and is not called once the count
   * is zero.
   */
  set(reader: object, bytes: number, cutOff: () => void): void {
    const holder = this.#holders.get(reader);
    const before = holder?.bytes ?? 0;
    if (bytes === before) return;
    this.bytes += bytes - before;
    if (bytes === 0) this.#holders.delete(reader);
    else if (holder === undefined) this.#holders.set(reader, { bytes, movedAt: this.#clock.now(), cutOff });
    else {
      holder.bytes = bytes;
      if (bytes < before) this.#moved(reader, holder);
    }
    if (bytes < before) this.onRead();
    else if (this.bytes >= this.bytesMax) this.#press();
  }

  #moved(reader: object, holder: Holder): void {
    holder.movedAt = this.#clock.now();
    this.#holders.delete(reader);
    this.#holders.set(reader, holder);
  }

  /** After EVICTION_DELAY_MS, disconnects stalled clients until the usage is below the limit. */
  #press(): void {
    if (this.#pressed) return;
    this.#pressed = true;
    this.#clock.after(PATIENCE_MS, () => {
      this.#pressed = false;
      const now = this.#clock.now();
      let left = this.bytes; // tracked locally, because some connections report their close later
      for (const { bytes, movedAt, cutOff } of [...this.#holders.values()]) {
        if (left < this.bytesMax || now - movedAt < PATIENCE_MS) break;
        left -= bytes;
        cutOff();
      }
      if (this.bytes >= this.bytesMax) this.#press();
    });
  }
}
