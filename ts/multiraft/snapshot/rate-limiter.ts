/** A token bucket that limits the average number of bytes sent per second. */
export class ByteRateLimiter {
  readonly #bytesPerMs: number;
  readonly #burstBytes: number;
  #allowance: number;
  #refilledAt: number;

  /** @param burstMs - The bucket's capacity, in milliseconds of the rate. */
  constructor(bytesPerSecond: number, burstMs: number, now: number) {
    this.#bytesPerMs = bytesPerSecond / 1000;
    this.#burstBytes = this.#bytesPerMs * burstMs;
    this.#allowance = this.#burstBytes;
    this.#refilledAt = now;
  }

  /** Returns whether a chunk may be sent now. A chunk may overdraw the allowance, which delays the following ones. */
  allows(now: number): boolean {
    this.#allowance = Math.min(this.#burstBytes, this.#allowance + this.#bytesPerMs * (now - this.#refilledAt));
    this.#refilledAt = now;
    return this.#allowance > 0;
  }

  spend(bytes: number): void {
    this.#allowance -= bytes;
  }
}
