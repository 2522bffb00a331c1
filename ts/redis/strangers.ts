// Limits the number, lifetime and input of connections that have not yet authenticated.
import type { Clock, Timer } from '../base/clock.js';
import { KiB } from '../base/limits.js';

/** Leaves space for commands that are pipelined after AUTH. One socket read delivers up to 64 KiB. */
const BYTES_MAX = 128 * KiB;

interface Stranger {
  destroy(): void;
}

export class Strangers {
  readonly #clock: Clock;
  readonly #patienceMs: number;
  readonly #max: number;
  /** Ordered from oldest to newest. */
  readonly #all = new Map<Stranger, { readonly timer: Timer; bytes: number }>();

  constructor(clock: Clock, patienceMs: number, max: number) {
    this.#clock = clock;
    this.#patienceMs = patienceMs;
    this.#max = max;
  }

  /** At the limit, closes the oldest connection, so that an attacker's idle connections cannot lock out new clients. */
  add(stranger: Stranger): void {
    if (this.#all.has(stranger)) return;
    if (this.#all.size >= this.#max) this.#all.keys().next().value?.destroy();
    this.#all.set(stranger, { timer: this.#clock.after(this.#patienceMs, () => stranger.destroy()), bytes: 0 });
  }

  heard(from: Stranger, bytes: number): void {
    const known = this.#all.get(from);
    if (known === undefined) return;
    known.bytes += bytes;
    if (known.bytes > BYTES_MAX) from.destroy();
  }

  /** Called when the connection has authenticated or closed. */
  delete(stranger: Stranger): void {
    this.#all.get(stranger)?.timer.cancel();
    this.#all.delete(stranger);
  }
}
