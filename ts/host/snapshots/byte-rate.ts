/** A token bucket that limits the average number of bytes sent per second. */
export class ByteRate {
  readonly #perMs: number;
  readonly #burst: number;
  #allowance: number;
  #at: number;

  /** @param burstMs - The bucket's capacity, in milliseconds of the rate. */
  constructor(bytesPerSecond: number, burstMs: number, now: number) {
    this.#perMs = bytesPerSecond / 1000;
    this.#burst = this.#perMs * burstMs;
    this.#allowance = this.#burst;
    this.#at = now;
  }

  /** Returns whether a chunk may be sent now. A chunk may overdraw the allowance, which delays the following ones. */
  allows(now: number): boolean {
    this.#allowance = Math.min(this.#burst, this.#allowance + this.#perMs * (now - this.#at));
    this.#at = now;
    return this.#allowance > 0;
  }

  spend(bytes: number): void {
    this.#allowance -= bytes;
  }
}
