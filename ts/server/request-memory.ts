// Accounts for the memory that buffered and unanswered client requests use.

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
