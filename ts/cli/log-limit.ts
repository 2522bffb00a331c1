// Keeps a line that comes again and again from filling the log, and from pushing out the lines that explain it.
import type { Clock, Timer } from '../base/clock.js';

export const WINDOW_MS = 10_000;
export const REPEATS_MAX = 100;
/** Told apart in one window. Further ones count as one for each level: a message may quote what a stranger sent. */
export const KINDS_MAX = 128;

type Fields = Readonly<Record<string, unknown>> | undefined;

export class LogLimit<Level extends string> {
  readonly #repeatsMax: number;
  readonly #clock: Clock;
  readonly #write: (level: Level, message: string, fields: Fields) => void;
  readonly #counts = new Map<string, number>();
  /** The newest line of each kind that is over the limit, in the order in which they came. */
  readonly #held = new Map<string, readonly [Level, string, Fields]>();
  #window: Timer | undefined;
  #suppressed = 0;

  /** @param repeatsMax - lines of one kind that are written at once in a window */
  constructor(repeatsMax: number, clock: Clock, write: (level: Level, message: string, fields: Fields) => void) {
    this.#repeatsMax = repeatsMax;
    this.#clock = clock;
    this.#write = write;
  }

  /** Lines left out so far. */
  get suppressed(): number {
    return this.#suppressed;
  }

  /** Lines are of one kind if level and message are the same, numbers aside. */
  offer(level: Level, message: string, fields?: Fields): void {
    this.#window ??= this.#clock.after(WINDOW_MS, () => this.endWindow());
    const own = `${level} ${message.replaceAll(/\d+/g, '0')}`;
    const kind = this.#counts.has(own) || this.#counts.size < KINDS_MAX ? own : level;
    const count = (this.#counts.get(kind) ?? 0) + 1;
    this.#counts.set(kind, count);
    if (count <= this.#repeatsMax) {
      this.#write(level, message, fields);
      return;
    }
    if (this.#held.delete(kind)) this.#suppressed++;
    this.#held.set(kind, [level, message, { ...fields, suppressed: count - this.#repeatsMax - 1 }]);
  }

  /** Writes the newest line of each kind that was over the limit: it tells how things stand now. */
  endWindow(): void {
    this.#window?.cancel();
    this.#window = undefined;
    for (const line of this.#held.values()) this.#write(...line);
    this.#held.clear();
    this.#counts.clear();
  }
}
