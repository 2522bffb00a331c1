import type { Timer } from '../../base/clock.js';
import type { SharedNumber } from '../../base/shared-numbers.js';
import type { KeyValueClient } from '../../client/key-value-client.js';
import { resolveRange } from '../../client/range.js';
import type { ShardCursor } from '../../client/watch/cursor.js';
import type { RawChange } from '../../proto/change-frames.js';

/**
 * The feed keeps running this long after its last `release`, because clients that use pub/sub for request and reply
 * subscribe and unsubscribe rapidly.
 */
const LINGER_MS = 10_000;

/** @internal */
type ClientExtension = ReturnType<typeof KeyValueClient.extensionOf>;

export interface ChangeFeedConsumer {
  /**
   * Selects the kinds of change, such as put or delete. Bit n stands for kind n of `CHANGE` in
   * ts/proto/change-frames.ts.
   */
  readonly kinds: number;
  /** Counts the unreleased calls of `retain` over all listener threads, for the node's status. */
  readonly retainCount?: SharedNumber;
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
  readonly #client: ClientExtension;
  readonly #consumer: ChangeFeedConsumer;
  #refCount = 0;
  #running: { readonly whenStarted: Promise<unknown>; readonly abortController: AbortController } | undefined;
  #lingerTimer: Timer | undefined;

  /** @internal */
  constructor(client: ClientExtension, consumer: ChangeFeedConsumer) {
    this.#client = client;
    this.#consumer = consumer;
    // Stop when the key-value client through which the feed reads is closed.
    client.lifecycle.addCloseHook(() => this.#stop());
  }

  retain(): void {
    this.#refCount++;
    this.#consumer.retainCount?.add(1);
    this.#lingerTimer?.cancel();
  }

  release(): void {
    this.#consumer.retainCount?.add(-1);
    if (--this.#refCount === 0) this.#lingerTimer = this.#client.clock.after(LINGER_MS, () => this.#stop());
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
      const whenStarted = this.#client.poller.startCursors(
        /* all keys */ resolveRange({}),
        this.#client.clock.now() + this.#client.timeoutMs,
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
    for await (const { changes } of this.#client.poller.pollChanges(await started, this.#consumer.kinds, signal))
      for (const change of changes) if (!signal.aborted) await this.#consumer.onChange(change);
  }

  #stop(): void {
    this.#running?.abortController.abort();
    this.#running = undefined;
  }
}
