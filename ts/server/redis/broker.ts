// The pub/sub subscriptions of this node. PUBLISH goes through the Raft log, and the message then appears in a shard's
// change log. Every node with subscribers follows the change logs. Subscribers therefore receive each message once and
// in order, even across leader changes.

import { equalBytes } from '../../base/bytes.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { leavesEnoughFree } from '../../base/pool.js';
import type { Caller } from '../../kv/auth/access-control.js';
import { CHANGE, type RawChange } from '../../proto/change-frames.js';
import { SMALLEST_KEY } from '../../proto/command-batch.js';
import type { RedisChangeFeed } from './change-feed.js';
import type { RedisContext } from './context.js';
import { literalPrefix, matchesGlob } from './glob.js';
import { EVENT_PREFIX, KEY_CHANGE_KINDS, KeyspaceEvents } from './keyspace-events.js';
import { ClusterNumsub, NUMSUB_CHANNEL } from './numsub.js';
import { bulk, push, type Reply, throwRedisError } from './replies.js';

export type SubscriptionKind = 'channel' | 'pattern';

/** A client's session, as the broker sees it. */
export interface Subscriber {
  readonly caller: Caller | undefined;
  readonly resp3: boolean;
  readonly subscribed: Readonly<Record<SubscriptionKind, KeyedMap<string, true>>>;
  readonly subscriptions: number;
  readonly connection: SubscriberConnection;
}

export interface SubscriberConnection {
  readonly isClosed: boolean;
  /** Sends a message that is not a reply, such as a pub/sub message, after the replies that are already pending. */
  push(message: Reply): void;
  /** Adds `bytes` to the connection's memory usage. A negative value releases memory. */
  trackMemory(bytes: number): void;
  /** Closes the connection after replying to the commands in flight. */
  end(): void;
}

/** Limited, because every message is matched against all patterns. */
const PATTERNS_MAX = 4_096;
/** The estimated memory overhead of one subscription. */
const SUBSCRIPTION_BYTES = 512;
/**
 * Matches the channels that clients subscribe to on a Redis Sentinel, which this node emulates. Their messages
 * originate on this node, so they need neither a change log nor a leader.
 */
export const SENTINEL_CHANNELS =
  /^(switch-master|(\+|-|\[-\+\])(switch-master|[so]down|sentinel|slave(-reconf-done)?))$/;

/**
 * Maps each subscriber (a client's session) to the revision that the first shard had at the time of subscribing. The
 * first shard is the one with the lowest keys. PUBLISH goes through that shard, so messages up to that revision predate
 * the subscription. They are not delivered, even if this node receives them later.
 */
type Subscribers = Map<Subscriber, number>;

/** Returns true if a subscription to `name` can receive keyspace notifications. */
export function mayMatchKeyspaceEvents(kind: SubscriptionKind, name: string): boolean {
  return name.startsWith(EVENT_PREFIX) || (kind === 'pattern' && EVENT_PREFIX.startsWith(literalPrefix(name)));
}

export class Broker {
  readonly keyspaceEvents = new KeyspaceEvents();
  /** Implements PUBSUB NUMSUB across the cluster, by exchanging messages on the internal `NUMSUB_CHANNEL`. */
  readonly numsub: ClusterNumsub;
  readonly #context: RedisContext;
  readonly #messageFeed: RedisChangeFeed;
  readonly #keyChangeFeed: RedisChangeFeed;
  readonly #subscribers = {
    channel: new KeyedMap<string, Subscribers>(),
    pattern: new KeyedMap<string, Subscribers>(),
  };

  constructor(context: RedisContext) {
    this.#context = context;
    this.#messageFeed = context.store.createChangeFeed({
      kinds: 1 << CHANGE.message,
      onChange: (change) => this.#onMessage(change),
      onGap: (error) => this.#onFeedGap(this.#messageFeed, error),
    });
    this.#keyChangeFeed = context.store.createChangeFeed({
      kinds: KEY_CHANGE_KINDS,
      onChange: (change) => this.#onKeyChange(change),
      onGap: (error) => this.#onFeedGap(this.#keyChangeFeed, error),
    });
    const countLocal = (channel: string): number => this.#subscribers.channel.get(channel)?.size ?? 0;
    this.numsub = new ClusterNumsub(context, this.#messageFeed, countLocal);
  }

  get hasSubscribers(): boolean {
    return this.#messageFeed.isRetained;
  }

  names(kind: SubscriptionKind): string[] {
    return this.#subscribers[kind].keys();
  }

  /** Returns the number of subscriptions on this node that match `channel`. */
  async countReceivers(channel: string): Promise<number> {
    let count = this.#subscribers.channel.get(channel)?.size ?? 0;
    await this.#context.timeSlicer.forEach(this.#subscribers.pattern[Symbol.iterator](), ([pattern, { size }]) => {
      if (matchesGlob(pattern, channel)) count += size;
    });
    return count;
  }

  /**
   * Subscribes the session to `names`, once `previousCommands` (the session's earlier, pipelined commands) has
   * resolved. Sends an empty request through the Raft log to learn the current revision (see `Subscribers`).
   *
   * @returns The session's subscription count after each name.
   */
  async subscribe(
    session: Subscriber,
    kind: SubscriptionKind,
    names: readonly string[],
    previousCommands: Promise<unknown>,
  ): Promise<number[]> {
    const feeds = [...new Set(names.flatMap((name) => this.#feedsFor(kind, name)))];
    for (const feed of feeds) feed.retain();
    try {
      const { store } = this.#context;
      const emptyRequest = feeds.length === 0 ? undefined : store.run({ commands: [], keys: [], resp3: false });
      const started = feeds.map((feed) => feed.whenStarted());
      const [emptyResult] = await Promise.all([emptyRequest, previousCommands, ...started]);
      // A feed that has failed and restarted returns a different promise.
      if (feeds.some((feed, i) => feed.whenStarted() !== started[i]))
        throwRedisError('TRYAGAIN this node missed messages while subscribing');
      if (kind === 'pattern') this.#checkPatternLimit(session, names);
      // Subscriptions count against the quota of eraft watches of the authenticated user (`caller`). These watches are
      // unrelated to the WATCH command.
      const rejection = session.caller?.checkWatchLimit(
        names.filter((name) => !session.subscribed[kind].has(name)).length,
      );
      if (rejection !== undefined) throw rejection;
      return names.map((name) => this.#add(session, kind, name, emptyResult?.revision ?? 0));
    } finally {
      for (const feed of feeds) feed.release();
    }
  }

  /** Throws if the new patterns among `names` exceed the node's limit, or the user's fair share of it. */
  #checkPatternLimit({ caller }: Subscriber, names: readonly string[]): void {
    const { pattern: patterns } = this.#subscribers;
    const added = names.filter((name) => !patterns.has(name)).length;
    const free = PATTERNS_MAX - patterns.size - added;
    if (free < 0)
      throwRedisError(`ERR a node supports at most ${PATTERNS_MAX} distinct patterns; subscribe to channels instead`);
    if (added === 0 || caller?.fairShare === undefined || leavesEnoughFree(free, 0, PATTERNS_MAX - free)) return;
    const isOwn = ([session]: [Subscriber, number]): boolean => session.caller?.name === caller.name;
    const held = [...patterns].filter(([, subscribers]) => [...subscribers].some(isOwn)).length;
    if (!leavesEnoughFree(free, /* heldByConnection */ 0, held + added))
      throwRedisError(
        `ERR ${caller.name} has its share of the ${PATTERNS_MAX} distinct patterns of this node; subscribe to channels instead`,
      );
  }

  #add(session: Subscriber, kind: SubscriptionKind, name: string, sinceRevision: number): number {
    if (!session.subscribed[kind].has(name) && !session.connection.isClosed) {
      const byName = this.#subscribers[kind];
      byName.set(name, (byName.get(name) ?? new Map()).set(session, sinceRevision));
      session.subscribed[kind].set(name, true);
      for (const feed of this.#feedsFor(kind, name)) feed.retain();
      this.#context.stats.subscriptions++;
      session.caller?.setWatchCount(session.subscriptions);
      session.connection.trackMemory(SUBSCRIPTION_BYTES + name.length);
    }
    return session.subscriptions;
  }

  unsubscribe(session: Subscriber, kind: SubscriptionKind, name: string): void {
    if (!session.subscribed[kind].delete(name)) return;
    const subscribers = this.#subscribers[kind].get(name);
    subscribers?.delete(session);
    if (subscribers?.size === 0) this.#subscribers[kind].delete(name);
    for (const feed of this.#feedsFor(kind, name)) feed.release();
    this.#context.stats.subscriptions--;
    session.caller?.setWatchCount(session.subscriptions);
    session.connection.trackMemory(-SUBSCRIPTION_BYTES - name.length);
  }

  unsubscribeAll(session: Subscriber): void {
    for (const kind of ['channel', 'pattern'] as const)
      for (const [name] of session.subscribed[kind]) this.unsubscribe(session, kind, name);
  }

  /**
   * Sends a message to this node's subscribers of `channel`, and of the matching patterns that `includePattern`
   * accepts.
   *
   * @param revision - Sessions that subscribed at or after this revision are skipped. By default, none is.
   */
  async deliver(
    channel: string,
    message: string,
    includePattern: (pattern: string) => boolean,
    revision = Number.POSITIVE_INFINITY,
  ): Promise<void> {
    const send = (subscribers: Subscribers | undefined, ...prefix: string[]): void => {
      if (subscribers === undefined) return;
      const items = [...prefix, channel, message].map(bulk);
      // Encode the push message once for each protocol version.
      const [resp2, resp3] = [push(/* resp3 */ false, items), push(/* resp3 */ true, items)];
      for (const [session, sinceRevision] of subscribers)
        if (revision > sinceRevision) session.connection.push(session.resp3 ? resp3 : resp2);
    };
    await this.#context.timeSlicer.waitForTime();
    send(this.#subscribers.channel.get(channel), 'message');
    await this.#context.timeSlicer.forEach(this.names('pattern').values(), (pattern) => {
      const subscribers = this.#subscribers.pattern.get(pattern);
      if (subscribers && includePattern(pattern) && matchesGlob(pattern, channel))
        send(subscribers, 'pmessage', pattern);
    });
  }

  #feedsFor(kind: SubscriptionKind, name: string): RedisChangeFeed[] {
    if (SENTINEL_CHANNELS.test(name)) return [];
    return mayMatchKeyspaceEvents(kind, name) ? [this.#messageFeed, this.#keyChangeFeed] : [this.#messageFeed];
  }

  /** Handles a published message, whose value is encoded as `| channel length u32 | channel | message |`. */
  async #onMessage(change: RawChange): Promise<void> {
    const value = Buffer.from(change.value.buffer, change.value.byteOffset, change.value.length);
    const channelEnd = 4 + value.readUInt32LE();
    const [channel, message] = [value.toString('latin1', 4, channelEnd), value.toString('latin1', channelEnd)];
    if (channel === NUMSUB_CHANNEL)
      await this.#context.timeSlicer.waitForTime().then(() => this.numsub.onMessage(message));
    else await this.deliver(channel, message, () => true, this.#comparableRevision(change));
  }

  async #onKeyChange(change: RawChange): Promise<void> {
    // Until CONFIG SET enables notifications, only patterns that start with `__` receive them, and not `*`, for
    // example.
    const includePattern = (pattern: string): boolean => this.keyspaceEvents.isConfigured || pattern.startsWith('__');
    for (const [channel, message] of this.keyspaceEvents.notificationsFor(change))
      await this.deliver(channel, message, includePattern, this.#comparableRevision(change));
  }

  /**
   * Returns the change's revision if the change is known to come from the first shard, and undefined otherwise. Each
   * shard has its own revisions, and `Subscribers` holds those of the first. PUBLISH records its message under
   * SMALLEST_KEY, which is always in the first shard.
   */
  #comparableRevision({ key, revision }: RawChange): number | undefined {
    const { store, service } = this.#context;
    return (store.hasOneShard && service.shardCount <= 1) || equalBytes(key, SMALLEST_KEY) ? revision : undefined;
  }

  /** Disconnects the feed's subscribers, which is how Redis clients learn that they may have missed messages. */
  #onFeedGap(feed: RedisChangeFeed, error: unknown): void {
    this.#context.logger.warn('Redis subscribers may have missed messages; closing their connections', { error });
    for (const kind of ['channel', 'pattern'] as const) {
      for (const [name, subscribers] of this.#subscribers[kind])
        if (this.#feedsFor(kind, name).includes(feed))
          for (const { connection } of subscribers.keys()) connection.end();
    }
  }
}
