// The pub/sub subscriptions of this thread. PUBLISH goes through the Raft log, and the message then appears in a
// shard's change log. Every thread with subscribers follows the change logs. Subscribers therefore receive each message
// once and in order, even across leader changes.

import { equalBytes } from '../../base/bytes.js';
import { KeyedMap } from '../../base/keyed-hash.js';
import { KiB } from '../../base/limits.js';
import { leavesEnoughFree } from '../../base/pool.js';
import type { Caller } from '../../kv/auth/access-control.js';
import { type FairShare, KEY_WORK } from '../../kv/auth/quota.js';
import { CHANGE, type RawChange } from '../../proto/change-frames.js';
import { SMALLEST_KEY } from '../../proto/command-batch.js';
import type { RedisChangeFeed } from './change-feed.js';
import type { RedisContext } from './context.js';
import { literalPrefix, matchesGlob, matchWork, wildcardBytes } from './glob.js';
import { EVENT_PREFIX, KEY_CHANGE_KINDS, KeyspaceEvents } from './keyspace-events.js';
import { ClusterNumsub, NUMSUB_CHANNEL } from './numsub.js';
import { throwRedisError } from './replies.js';
import { sum } from './siblings.js';
import { type Subscriber, type SubscriptionKind, UserSubscriptions } from './user-subscriptions.js';

/** The most distinct patterns on one thread. Each message may have to be matched against all of them. */
const PATTERNS_MAX = 4_096;
/**
 * The limit on the total `wildcardBytes` of a restricted user's patterns. It bounds the time that they add to another
 * user's PUBLISH, which matches them to count its receivers.
 */
const WILDCARD_BYTES_MAX = 16 * KiB;
/** The estimated memory overhead of one subscription. */
const SUBSCRIPTION_BYTES = 512;
/**
 * Matches the channels that clients subscribe to on a Redis Sentinel, which this node emulates. Their messages
 * originate on this node, so they need neither a change log nor a leader.
 */
export const SENTINEL_CHANNELS =
  /^(switch-master|(\+|-|\[-\+\])(switch-master|[so]down|sentinel|slave(-reconf-done)?))$/;

/** Returns true if a subscription to `name` can receive keyspace notifications. */
export function mayMatchKeyspaceEvents(kind: SubscriptionKind, name: string): boolean {
  return name.startsWith(EVENT_PREFIX) || (kind === 'pattern' && EVENT_PREFIX.startsWith(literalPrefix(name)));
}

interface Receivers {
  /** The number of subscriptions that match a message. */
  count: number;
  /** The work of matching and delivery, only for the subscriptions of the publisher's own user. */
  work: number;
}

export class Broker {
  readonly keyspaceEvents: KeyspaceEvents;
  /** Implements PUBSUB NUMSUB across the cluster, by exchanging messages on the internal `NUMSUB_CHANNEL`. */
  readonly numsub: ClusterNumsub;
  readonly #context: RedisContext;
  readonly #messageFeed: RedisChangeFeed;
  readonly #keyChangeFeed: RedisChangeFeed;
  /** The number of subscribers of each name. */
  readonly #counts = { channel: new KeyedMap<string, number>(), pattern: new KeyedMap<string, number>() };
  /** The administrators share the key undefined. */
  readonly #byUser = new Map<FairShare | undefined, UserSubscriptions>();
  readonly #namesOnThreads: (kind: SubscriptionKind) => Promise<string[][]>;
  readonly #receiversOnThreads: (channel: string, publisher: string | undefined) => Promise<Receivers[]>;

  constructor(context: RedisContext) {
    const { siblings, counts } = context;
    this.#context = context;
    this.keyspaceEvents = new KeyspaceEvents(context);
    this.#messageFeed = context.store.createChangeFeed({
      kinds: 1 << CHANGE.message,
      retainCount: counts.redisFeedUsers,
      onChange: (change) => this.#onMessage(change),
      onGap: (error) => this.#onFeedGap(this.#messageFeed, error),
    });
    this.#keyChangeFeed = context.store.createChangeFeed({
      kinds: KEY_CHANGE_KINDS,
      onChange: (change) => this.#onKeyChange(change),
      onGap: (error) => this.#onFeedGap(this.#keyChangeFeed, error),
    });
    this.#namesOnThreads = siblings.query('names', (kind: SubscriptionKind) => this.#counts[kind].keys());
    this.#receiversOnThreads = siblings.query('receivers', this.#findReceivers.bind(this));
    const countOnThreads = siblings.query('subscribers', (channels: readonly string[]) =>
      channels.map((channel) => this.#counts.channel.get(channel) ?? 0),
    );
    this.numsub = new ClusterNumsub(context, this.#messageFeed, async (channels) => {
      const byThread = await countOnThreads(channels);
      return channels.map((_, i) => sum(byThread.map((counts) => counts[i] ?? 0)));
    });
  }

  /** Returns the distinct channels or patterns to which the clients of this node have subscribed. */
  async names(kind: SubscriptionKind): Promise<string[]> {
    const [own = [], ...others] = await this.#namesOnThreads(kind);
    if (others.length === 0) return own;
    const distinct = new KeyedMap<string, true>();
    await this.#context.timeSlicer.forEach(own.concat(...others).values(), (name) => distinct.set(name, true));
    return distinct.keys();
  }

  /**
   * Returns the number of subscriptions on this node that match `channel`. The publisher is charged only for those of
   * its own user, so that other users cannot use up its quota.
   */
  async countReceivers(channel: string, publisher: Caller | undefined): Promise<number> {
    const { counts, stats } = this.#context;
    const user = publisher?.fairShare && publisher.name;
    const areAllOnThisThread = counts.redisSubscriptions.value === stats.subscriptions;
    const byThread = areAllOnThisThread
      ? [await this.#findReceivers(channel, user)]
      : await this.#receiversOnThreads(channel, user);
    publisher?.chargeWork(sum(byThread.map(({ work }) => work)));
    return sum(byThread.map(({ count }) => count));
  }

  /** Counts on this thread. `publisher` is the name of a restricted user, or undefined for an administrator. */
  async #findReceivers(channel: string, publisher: string | undefined): Promise<Receivers> {
    const found = { count: this.#counts.channel.get(channel) ?? 0, work: 0 };
    for (const subscriptions of [...this.#byUser.values()]) {
      let work = KEY_WORK * (subscriptions.byName.channel.get(channel)?.size ?? 0);
      // Each `yield` lets the time slicer continue in a later turn.
      const match = function* (): Generator<void> {
        yield;
        for (const [pattern, { size }] of subscriptions.candidatePatterns(channel)) {
          const receivers = size > 0 && matchesGlob(pattern, channel) ? size : 0;
          found.count += receivers;
          work += matchWork(pattern, channel.length) + KEY_WORK * receivers;
          yield;
        }
      };
      if (subscriptions.byName.pattern.size > 0)
        await this.#context.timeSlicer.forEach(match(), () => undefined, publisher);
      if (subscriptions.userName === publisher) found.work += work;
    }
    return found;
  }

  /**
   * Subscribes the session to `names`, once `previousCommands` (the session's earlier, pipelined commands) has
   * resolved. Sends an empty request through the Raft log to learn the current revision (see `Subscribers` in
   * user-subscriptions.ts).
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
      const { store } = session;
      const emptyRequest = feeds.length === 0 ? undefined : store.run({ commands: [], keys: [], resp3: false });
      const started = feeds.map((feed) => feed.whenStarted());
      const [emptyResult] = await Promise.all([emptyRequest, previousCommands, ...started]);
      return await this.#context.timeSlicer.run(async () => {
        // A feed that has failed and restarted returns a different promise.
        if (feeds.some((feed, i) => feed.whenStarted() !== started[i]))
          throwRedisError('TRYAGAIN this node missed messages while subscribing');
        return this.#addAll(session, kind, names, emptyResult?.revision ?? 0);
      }, session.caller?.fairShare);
    } finally {
      for (const feed of feeds) feed.release();
    }
  }

  #addAll(session: Subscriber, kind: SubscriptionKind, names: readonly string[], sinceRevision: number): number[] {
    if (kind === 'pattern') this.#checkPatternLimit(session, names);
    // Subscriptions count against the user's quota of watches, which are unrelated to the WATCH command.
    const rejection = session.caller?.checkWatchLimit(
      names.filter((name) => !session.subscribed[kind].has(name)).length,
    );
    if (rejection !== undefined) throw rejection;
    return names.map((name) => this.#add(session, kind, name, sinceRevision));
  }

  /** Throws if the new patterns among `names` exceed the thread's limit, or the user's fair share of it. */
  #checkPatternLimit({ caller }: Subscriber, names: readonly string[]): void {
    const { pattern: patterns } = this.#counts;
    const added = names.filter((name) => !patterns.has(name)).length;
    const free = PATTERNS_MAX - patterns.size - added;
    if (free < 0)
      throwRedisError(`ERR a node supports at most ${PATTERNS_MAX} distinct patterns; subscribe to channels instead`);
    if (caller?.fairShare === undefined) return;
    const own = this.#byUser.get(caller.fairShare);
    const addedBytes = names.reduce((sum, name) => sum + (own?.byName.pattern.has(name) ? 0 : wildcardBytes(name)), 0);
    if ((own?.wildcardBytes ?? 0) + addedBytes > WILDCARD_BYTES_MAX)
      throwRedisError(
        `ERR the patterns of ${caller.name} may have ${WILDCARD_BYTES_MAX} bytes in total from their first wildcards on; subscribe to channels instead`,
      );
    const held = own?.byName.pattern.size ?? 0;
    if (added > 0 && !leavesEnoughFree(free, /* heldByConnection */ 0, held + added))
      throwRedisError(
        `ERR ${caller.name} has its share of the ${PATTERNS_MAX} distinct patterns of this node; subscribe to channels instead`,
      );
  }

  #add(session: Subscriber, kind: SubscriptionKind, name: string, sinceRevision: number): number {
    if (!session.subscribed[kind].has(name) && !session.connection.isClosed) {
      const user = session.caller?.fairShare;
      const subscriptions = this.#byUser.get(user) ?? new UserSubscriptions(session.caller, this.#context.timeSlicer);
      this.#byUser.set(user, subscriptions);
      subscriptions.add(session, kind, name, sinceRevision);
      this.#counts[kind].set(name, (this.#counts[kind].get(name) ?? 0) + 1);
      session.subscribed[kind].set(name, true);
      for (const feed of this.#feedsFor(kind, name)) feed.retain();
      this.#context.stats.subscriptions++;
      this.#context.counts.redisSubscriptions.add(1);
      session.caller?.setWatchCount(session.subscriptions);
      session.connection.trackMemory(SUBSCRIPTION_BYTES + name.length);
    }
    return session.subscriptions;
  }

  unsubscribe(session: Subscriber, kind: SubscriptionKind, name: string): void {
    if (!session.subscribed[kind].delete(name)) return;
    const user = session.caller?.fairShare;
    const subscriptions = this.#byUser.get(user);
    subscriptions?.remove(session, kind, name);
    if (subscriptions?.isEmpty) this.#byUser.delete(user);
    const count = (this.#counts[kind].get(name) ?? 0) - 1;
    if (count > 0) this.#counts[kind].set(name, count);
    else this.#counts[kind].delete(name);
    for (const feed of this.#feedsFor(kind, name)) feed.release();
    this.#context.stats.subscriptions--;
    this.#context.counts.redisSubscriptions.add(-1);
    session.caller?.setWatchCount(session.subscriptions);
    session.connection.trackMemory(-SUBSCRIPTION_BYTES - name.length);
  }

  unsubscribeAll(session: Subscriber): void {
    for (const kind of ['channel', 'pattern'] as const)
      for (const [name] of session.subscribed[kind]) this.unsubscribe(session, kind, name);
  }

  /**
   * Queues a message for this thread's subscribers of `channel`, and of the matching patterns that `includePattern`
   * accepts.
   *
   * @param revision - Sessions that subscribed at or after this revision are skipped. By default, none is.
   */
  async deliver(
    channel: string,
    text: string,
    includePattern: (pattern: string) => boolean,
    revision = Number.POSITIVE_INFINITY,
  ): Promise<void> {
    await this.#context.timeSlicer.waitForTime();
    const message = { channel, text, includePattern, revision };
    for (const [user, subscriptions] of this.#byUser) {
      subscriptions.offer(message);
      if (user === undefined || !subscriptions.isQueueFull) continue;
      this.#context.logger.warn(
        'the Redis subscribers of a user cannot keep up with their messages; closing their connections',
      );
      this.#disconnect(subscriptions, () => true);
    }
    // Only administrators may make the feed wait, because all users share it.
    const unrestricted = this.#byUser.get(undefined);
    if (unrestricted?.isQueueFull) await unrestricted.drained;
  }

  #feedsFor(kind: SubscriptionKind, name: string): RedisChangeFeed[] {
    if (SENTINEL_CHANNELS.test(name)) return [];
    return mayMatchKeyspaceEvents(kind, name) ? [this.#messageFeed, this.#keyChangeFeed] : [this.#messageFeed];
  }

  /** Handles a published message, whose value is encoded as `| channel length u32 | channel | message |`. */
  async #onMessage(change: RawChange): Promise<void> {
    const value = Buffer.from(change.value.buffer, change.value.byteOffset, change.value.length);
    const channelEnd = 4 + value.readUInt32LE();
    const channel = value.toString('latin1', 4, channelEnd);
    const message = value.toString('latin1', channelEnd);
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
    return (store.knowsOnlyOneShard && service.shardCount <= 1) || equalBytes(key, SMALLEST_KEY) ? revision : undefined;
  }

  /** Disconnects the feed's subscribers, which is how Redis clients learn that they may have missed messages. */
  #onFeedGap(feed: RedisChangeFeed, error: unknown): void {
    this.#context.logger.warn('Redis subscribers may have missed messages; closing their connections', { error });
    for (const subscriptions of this.#byUser.values())
      this.#disconnect(subscriptions, (kind, name) => this.#feedsFor(kind, name).includes(feed));
  }

  #disconnect({ byName }: UserSubscriptions, isAffected: (kind: SubscriptionKind, name: string) => boolean): void {
    for (const kind of ['channel', 'pattern'] as const)
      for (const [name, subscribers] of byName[kind])
        for (const session of isAffected(kind, name) ? subscribers.keys() : []) {
          session.connection.end();
          this.unsubscribeAll(session);
        }
  }
}
