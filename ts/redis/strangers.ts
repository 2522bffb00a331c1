// Connections that have not said who they are. They get little time and memory, and few places.
import type { Clock, Timer } from '../base/clock.js';
import { KiB } from '../base/limits.js';

/** Clients send commands right behind AUTH, and one read of a socket brings up to 64 KiB. */
const BYTES_MAX = 128 * KiB;

interface Stranger {
  destroy(): void;
}

export class Strangers {
  readonly #clock: Clock;
  readonly #patienceMs: number;
  readonly #max: number;
  /** The oldest first. */
  readonly #all = new Map<Stranger, { readonly timer: Timer; bytes: number }>();

  constructor(clock: Clock, patienceMs: number, max: number) {
    this.#clock = clock;
    this.#patienceMs = patienceMs;
    this.#max = max;
  }

  /** The oldest gives way: who only holds places keeps nobody out. */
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

  /** It is known now, or has gone. */
  delete(stranger: Stranger): void {
    this.#all.get(stranger)?.timer.cancel();
    this.#all.delete(stranger);
  }
}
