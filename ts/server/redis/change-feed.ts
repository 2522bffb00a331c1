import type { Clock, Timer } from '../../base/clock.js';
import type { ClientLifecycle } from '../../client/call.js';
import { resolveRange } from '../../client/range.js';
import type { ShardCursor } from '../../client/watch/cursor.js';
import type { ChangePoller } from '../../client/watch/poller.js';
import type { RawChange } from '../../proto/change-frames.js';

/**
 * The feed keeps running this long after its last `release`, because clients that use pub/sub for request and reply
 * subscribe and unsubscribe rapidly.
 */
const LINGER_MS = 10_000;

export interface ChangeFeedConsumer {
  /**
   * Selects the kinds of change, such as put or delete. Bit n stands for kind n of `CHANGE` in
   * ts/proto/change-frames.ts.
   */
  readonly kinds: number;
  /** The next change is not delivered until the returned promise resolves. */
  onChange(change: RawChange): Promise<void>;
  /** Called if the feed failed and may have missed changes. */
  onGap(error: unknown): void;
}

/**
 * Follows selected kinds of changes in all shards, for Redis pub/sub and keyspace notifications. Logging changes makes
 * writes more expensive, so a shard keeps its change log only while it is being watched. The feed is therefore
 * reference-counted, and runs only while it is retained.
 */
export class RedisChangeFeed {
  readonly #poller: ChangePoller;
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  readonly #consumer: ChangeFeedConsumer;
  #refCount = 0;
  #running: { readonly whenStarted: Promise<unknown>; readonly abortController: AbortController } | undefined;
  #lingerTimer: Timer | undefined;

  constructor(
    poller: ChangePoller,
    clock: Clock,
    timeoutMs: number,
    lifecycle: ClientLifecycle,
    consumer: ChangeFeedConsumer,
  ) {
    this.#poller = poller;
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
    this.#consumer = consumer;
    // Stop when the key-value client through which the feed reads is closed.
    lifecycle.addCloseHook(() => this.#stop());
  }

  get isRetained(): boolean {
    return this.#refCount > 0;
  }

  retain(): void {
    this.#refCount++;
    this.#lingerTimer?.cancel();
  }

  release(): void {
    if (--this.#refCount === 0) this.#lingerTimer = this.#clock.after(LINGER_MS, () => this.#stop());
  }

  /**
   * Starts the feed if necessary. Every change written after the promise resolves is delivered. The caller must have
   * retained the feed.
   *
   * @throws EraftError if the shards' change logs cannot be opened.
   */
  whenStarted(): Promise<unknown> {
    if (this.#running === undefined) {
      const abortController = new AbortController();
      // Resolves with one cursor per shard, at the current end of its change log.
      const whenStarted = this.#poller.startCursors(
        /* all keys */ resolveRange({}),
        this.#clock.now() + this.#timeoutMs,
        abortController.signal,
      );
      this.#running = { whenStarted, abortController };
      this.#follow(whenStarted, abortController.signal).catch((error) => {
        if (abortController.signal.aborted) return;
        this.#stop();
        this.#consumer.onGap(error);
      });
    }
    return this.#running.whenStarted;
  }

  async #follow(started: Promise<ShardCursor[]>, signal: AbortSignal): Promise<void> {
    for await (const { changes } of this.#poller.pollChanges(await started, this.#consumer.kinds, signal))
      for (const change of changes) if (!signal.aborted) await this.#consumer.onChange(change);
  }

  #stop(): void {
    this.#running?.abortController.abort();
    this.#running = undefined;
  }
}
