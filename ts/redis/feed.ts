import type { Timer } from '../base/clock.js';
import { parseRange } from '../client/range.js';
import type { ShardCursor } from '../client/watches/cursor.js';
import { startCursors, pollChanges } from '../client/watches/following.js';
import type { WatchDeps, RawChange } from '../client/watches/history.js';

/**
 * The feed keeps running this long after its last release, because request-reply clients subscribe and unsubscribe
 * rapidly.
 */
const LINGER_MS = 10_000;

export interface FeedReader {
  /** A bit mask in which bit n selects changes of kind n. */
  readonly kinds: number;
  /** The next change is not delivered until the returned promise resolves. */
  onChange(change: RawChange): Promise<void>;
  /** Called if the feed failed and may have missed changes. */
  onLost(error: unknown): void;
}

/**
 * Follows selected kinds of changes in all shards. Keeping a change log makes writes more expensive, so the feed is
 * reference-counted and runs only while it is retained.
 */
export class Feed {
  readonly #parts: WatchDeps;
  readonly #reader: FeedReader;
  #holders = 0;
  #running: { readonly begun: Promise<unknown>; readonly stop: AbortController } | undefined;
  #lingering: Timer | undefined;

  constructor(parts: WatchDeps, reader: FeedReader) {
    this.#parts = parts;
    this.#reader = reader;
    parts.closeHooks.add(() => this.#stop());
  }

  get isHeld(): boolean {
    return this.#holders > 0;
  }

  hold(): void {
    this.#holders++;
    this.#lingering?.cancel();
  }

  release(): void {
    if (--this.#holders === 0) this.#lingering = this.#parts.clock.after(LINGER_MS, () => this.#stop());
  }

  /**
   * Starts the feed if necessary. Every change written after the promise resolves is delivered. The caller must have
   * retained the feed.
   *
   * @throws EraftError if the shards' change logs cannot be opened.
   */
  begun(): Promise<unknown> {
    if (this.#running === undefined) {
      const parts = this.#parts;
      const stop = new AbortController();
      const begun = startCursors(parts, parseRange({}), parts.clock.now() + parts.timeoutMs, stop.signal);
      this.#running = { begun, stop };
      this.#follow(begun, stop.signal).catch((error) => {
        if (stop.signal.aborted) return;
        this.#stop();
        this.#reader.onLost(error);
      });
    }
    return this.#running.begun;
  }

  async #follow(begun: Promise<ShardCursor[]>, signal: AbortSignal): Promise<void> {
    for await (const { changes } of pollChanges(this.#parts, await begun, this.#reader.kinds, signal))
      for (const change of changes) if (!signal.aborted) await this.#reader.onChange(change);
  }

  #stop(): void {
    this.#running?.stop.abort();
    this.#running = undefined;
  }
}
