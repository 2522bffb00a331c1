// The pub/sub subscriptions of this node. A published message is an entry in a shard's change log, which every node
// with subscribers follows. Subscribers therefore receive each message once and in order, even across leader changes.
import { equalBytes } from '../base/bytes.js';
import type { Logger } from '../base/logger.js';
import type { RawChange } from '../client/watches/history.js';
import { CHANGE } from '../proto/change-frames.js';
import { SMALLEST_KEY } from '../proto/command-batch.js';
import { Feed } from './feed.js';
import { matches, prefixOf } from './glob.js';
import { EVENT_PREFIX, KEY_CHANGES, KeyspaceEvents } from './keyspace-events.js';
import type { Pace } from './pace.js';
import { bulk, push, refuse } from './replies.js';
import { ROLL_CALL, RollCall } from './roll-call.js';
import type { RedisCounts } from './service.js';
import type { Session, Shared } from './session.js';
import type { RedisStore } from './store.js';

export type Kind = 'channel' | 'pattern';

/** Limited, because every message is matched against all patterns. */
const PATTERNS_MAX = 4_096;
const SUBSCRIPTION_BYTES = 512;
/**
 * Matches the channels that clients subscribe to on a Redis Sentinel. They are served locally, without a change log or
 * a leader.
 */
export const OF_SENTINEL = /^(switch-master|(\+|-|\[-\+\])(switch-master|[so]down|sentinel|slave(-reconf-done)?))$/;

/**
 * Maps each subscriber to the first shard's revision at the time of subscribing. Messages up to that revision are not
 * delivered to it, even if this node receives them later.
 */
type Listeners = Map<Session, number>;

/** Returns true if a subscription to `name` can receive keyspace notifications. */
export function isAboutKeys(kind: Kind, name: string): boolean {
  return name.startsWith(EVENT_PREFIX) || (kind === 'pattern' && EVENT_PREFIX.startsWith(prefixOf(name)));
}

export class Broker {
  readonly events = new KeyspaceEvents();
  readonly rollCall: RollCall;
  readonly #store: RedisStore;
  readonly #counts: RedisCounts;
  readonly #pace: Pace;
  readonly #logger: Logger;
  readonly #messages: Feed;
  readonly #changes: Feed;
  readonly #listeners = { channel: new Map<string, Listeners>(), pattern: new Map<string, Listeners>() };

  constructor({
    service,
    store,
    counts,
    pace,
    logger,
  }: Pick<Shared, 'service' | 'store' | 'counts' | 'pace' | 'logger'>) {
    this.#pace = pace;
    this.#store = store;
    this.#counts = counts;
    this.#logger = logger;
    this.#messages = new Feed(store.parts, {
      kinds: 1 << CHANGE.message,
      onChange: (change) => this.#onMessage(change),
      onLost: (error) => this.#onLost(this.#messages, error),
    });
    this.#changes = new Feed(store.parts, {
      kinds: KEY_CHANGES,
      onChange: (change) => this.#onChange(change),
      onLost: (error) => this.#onLost(this.#changes, error),
    });
    this.rollCall = new RollCall(
      service,
      store,
      this.#messages,
      (channel) => this.#listeners.channel.get(channel)?.size ?? 0,
    );
  }

  get hasSubscribers(): boolean {
    return this.#messages.isHeld;
  }

  names(kind: Kind): string[] {
    return [...this.#listeners[kind].keys()];
  }

  /** Returns the number of subscriptions on this node that match `channel`. */
  async audience(channel: string): Promise<number> {
    let count = this.#listeners.channel.get(channel)?.size ?? 0;
    await this.#pace.each(this.#listeners.pattern.entries(), ([pattern, { size }]) => {
      if (matches(pattern, channel)) count += size;
    });
    return count;
  }

  /**
   * Subscribes the session to `names`, once `previousCommands` has resolved.
   *
   * @returns The session's subscription count after each name.
   */
  async join(session: Session, kind: Kind, names: readonly string[], before: Promise<unknown>): Promise<number[]> {
    const feeds = [...new Set(names.flatMap((name) => this.#feedsOf(kind, name)))];
    for (const feed of feeds) feed.hold();
    try {
      const now = feeds.length === 0 ? undefined : this.#store.run({ commands: [], keys: [], resp3: false });
      const begun = feeds.map((feed) => feed.begun());
      const [since] = await Promise.all([now, before, ...begun]);
      if (feeds.some((feed, i) => feed.begun() !== begun[i]))
        refuse('TRYAGAIN this node missed messages while subscribing');
      const { pattern: patterns } = this.#listeners;
      if (kind === 'pattern' && patterns.size + names.filter((name) => !patterns.has(name)).length > PATTERNS_MAX)
        refuse(`ERR a node supports at most ${PATTERNS_MAX} distinct patterns; subscribe to channels instead`);
      const refusal = session.caller?.checkWatchLimit(
        names.filter((name) => !session.subscribed[kind].has(name)).length,
      );
      if (refusal !== undefined) throw refusal;
      return names.map((name) => this.#add(session, kind, name, since?.revision ?? 0));
    } finally {
      for (const feed of feeds) feed.release();
    }
  }

  #add(session: Session, kind: Kind, name: string, since: number): number {
    if (!session.subscribed[kind].has(name) && !session.line.isClosed) {
      const all = this.#listeners[kind];
      all.set(name, (all.get(name) ?? new Map()).set(session, since));
      session.subscribed[kind].add(name);
      for (const feed of this.#feedsOf(kind, name)) feed.hold();
      this.#counts.subscriptions++;
      session.caller?.setWatchCount(session.subscriptions);
      session.line.hold(SUBSCRIPTION_BYTES + name.length);
    }
    return session.subscriptions;
  }

  leave(session: Session, kind: Kind, name: string): void {
    if (!session.subscribed[kind].delete(name)) return;
    const listeners = this.#listeners[kind].get(name);
    listeners?.delete(session);
    if (listeners?.size === 0) this.#listeners[kind].delete(name);
    for (const feed of this.#feedsOf(kind, name)) feed.release();
    this.#counts.subscriptions--;
    session.caller?.setWatchCount(session.subscriptions);
    session.line.hold(-SUBSCRIPTION_BYTES - name.length);
  }

  leaveAll(session: Session): void {
    for (const kind of ['channel', 'pattern'] as const)
      for (const name of session.subscribed[kind]) this.leave(session, kind, name);
  }

  /**
   * Sends a message to this node's subscribers of `channel`, and of the matching patterns that `includePattern`
   * accepts.
   */
  async deliver(
    channel: string,
    message: string,
    isMeant: (pattern: string) => boolean,
    revision = Number.POSITIVE_INFINITY,
  ): Promise<void> {
    const send = (listeners: Listeners | undefined, ...head: string[]): void => {
      if (listeners === undefined) return;
      const items = [...head, channel, message].map(bulk);
      const [resp2, resp3] = [push(false, items), push(true, items)];
      for (const [session, since] of listeners) if (revision > since) session.line.push(session.resp3 ? resp3 : resp2);
    };
    await this.#pace.room();
    send(this.#listeners.channel.get(channel), 'message');
    await this.#pace.each(this.names('pattern').values(), (pattern) => {
      const listeners = this.#listeners.pattern.get(pattern);
      if (listeners && isMeant(pattern) && matches(pattern, channel)) send(listeners, 'pmessage', pattern);
    });
  }

  #feedsOf(kind: Kind, name: string): Feed[] {
    if (OF_SENTINEL.test(name)) return [];
    return isAboutKeys(kind, name) ? [this.#messages, this.#changes] : [this.#messages];
  }

  async #onMessage(change: RawChange): Promise<void> {
    const value = Buffer.from(change.value.buffer, change.value.byteOffset, change.value.length);
    const end = 4 + value.readUInt32LE();
    const [channel, message] = [value.toString('latin1', 4, end), value.toString('latin1', end)];
    if (channel === ROLL_CALL) await this.#pace.room().then(() => this.rollCall.hear(message));
    else await this.deliver(channel, message, () => true, this.#revisionOf(change));
  }

  async #onChange(change: RawChange): Promise<void> {
    const isMeant = (pattern: string): boolean => this.events.isConfigured || pattern.startsWith('__');
    for (const [channel, message] of this.events.of(change))
      await this.deliver(channel, message, isMeant, this.#revisionOf(change));
  }

  /**
   * Returns the change's revision, or undefined if it may be from a shard other than the first, and so is not
   * comparable.
   */
  #revisionOf({ key, revision }: RawChange): number | undefined {
    return this.#store.parts.shardMap.onlyShard !== undefined || equalBytes(key, SMALLEST_KEY) ? revision : undefined;
  }

  /** Disconnects the feed's subscribers, which is how Redis clients learn that they may have missed messages. */
  #onLost(feed: Feed, error: unknown): void {
    this.#logger.warn('Redis subscribers may have missed messages; closing their connections', { error });
    for (const kind of ['channel', 'pattern'] as const) {
      for (const [name, listeners] of this.#listeners[kind])
        if (this.#feedsOf(kind, name).includes(feed)) for (const { line } of listeners.keys()) line.end();
    }
  }
}
