// Accounts for the memory that buffered and unanswered client requests use.

/** The estimated overhead of one frame or request: its object, its list entry and its callback. */
export const ITEM_BYTES = 256;

/**
 * One memory limit for the requests of all connections. As in `ResponseMemory`, a connection may use only as much as
 * remains free, so a new connection can still make progress while others are at their limit.
 */
export class Held {
  readonly bytesMax: number;
  bytes = 0;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  /**
   * Reserves `bytes`. Returns false, and reserves nothing, if the connection would exceed its share.
   *
   * @param connectionBytes - The bytes that the same connection has already reserved.
   */
  take(bytes: number, before: number): boolean {
    if (this.bytes + before + bytes > this.bytesMax) return false;
    this.bytes += bytes;
    return true;
  }

  give(bytes: number): void {
    this.bytes -= bytes;
  }
}
