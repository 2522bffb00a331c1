// The subscriptions of one restricted user, or of all administrators, and the messages that wait for delivery to them.
// Each user has its own queue, so expensive patterns or many subscribers delay only that user's messages.
import { KeyedMap } from '../../base/keyed-hash.js';
import { KiB, MiB } from '../../base/limits.js';
import type { Caller } from '../../kv/auth/access-control.js';
import type { FairShare } from '../../kv/auth/quota.js';
import { literalPrefix, matchesGlob, wildcardBytes } from './glob.js';
import { bulk, push, type Reply } from './replies.js';
import { SharedMessage } from './shared-message.js';
import type { RedisStore } from './store.js';
import type { TimeSlicer } from './time-slicer.js';

export type SubscriptionKind = 'channel' | 'pattern';

/** A client's session, as the broker sees it. */
export interface Subscriber {
  readonly caller: Caller | undefined;
  readonly store: RedisStore;
  readonly resp3: boolean;
  readonly subscribed: Readonly<Record<SubscriptionKind, KeyedMap<string, true>>>;
  readonly subscriptions: number;
  readonly connection: SubscriberConnection;
}

export interface SubscriberConnection {
  readonly isClosed: boolean;
  /** Sends a message that is not a reply, such as a pub/sub message, after the replies that are already pending. */
  push(message: Reply, body?: SharedMessage): void;
  /** Adds `bytes` to the connection's memory usage. A negative value releases memory. */
  trackMemory(bytes: number): void;
  /** Closes the connection after replying to the commands in flight. */
  end(): void;
}

/**
 * Maps each subscriber (a client's session) to the revision that the first shard had at the time of subscribing. The
 * first shard is the one with the lowest keys. PUBLISH goes through that shard, so messages up to that revision predate
 * the subscription. They are not delivered, even if this node receives them later.
 */
type Subscribers = Map<Subscriber, number>;

interface PublishedMessage {
  readonly channel: string;
  readonly text: string;
  /** A large text, once the first user's delivery has encoded it. */
  body?: SharedMessage;
  /** Sessions that subscribed at or after this revision are skipped. */
  readonly revision: number;
  readonly includePattern: (pattern: string) => boolean;
}

/** Patterns are indexed by this much of their literal prefix, which bounds the lookups for one message. */
const INDEXED_BYTES_MAX = 64;
const QUEUE_BYTES_MAX = 32 * MiB;
const MESSAGE_OVERHEAD_BYTES = 128;
/** A smaller message is copied for each subscriber, so that several share a write. */
const SHARED_BYTES_MIN = 8 * KiB;

const indexedPrefix = (pattern: string): string => literalPrefix(pattern.slice(0, INDEXED_BYTES_MAX));
const bytesOf = ({ channel, text }: PublishedMessage): number => MESSAGE_OVERHEAD_BYTES + channel.length + text.length;

export class UserSubscriptions {
  readonly byName = { channel: new KeyedMap<string, Subscribers>(), pattern: new KeyedMap<string, Subscribers>() };
  /** The sum of `wildcardBytes` over the patterns. */
  wildcardBytes = 0;
  /** Resolves when the queue is empty. */
  drained = Promise.resolve();
  /** Undefined for the administrators. */
  readonly userName: string | undefined;
  readonly #user: FairShare | undefined;
  readonly #timeSlicer: TimeSlicer;
  readonly #patternsByPrefix = new KeyedMap<string, KeyedMap<string, Subscribers>>();
  /** Includes the lengths of prefixes that have been removed since. */
  readonly #prefixLengths = new Set<number>();
  readonly #queue = new Set<PublishedMessage>();
  #queuedBytes = 0;

  constructor(caller: Caller | undefined, timeSlicer: TimeSlicer) {
    this.userName = caller?.fairShare && caller.name;
    this.#user = caller?.fairShare;
    this.#timeSlicer = timeSlicer;
  }

  get isEmpty(): boolean {
    return this.byName.channel.size + this.byName.pattern.size === 0;
  }

  get isQueueFull(): boolean {
    return this.#queuedBytes > QUEUE_BYTES_MAX;
  }

  add(session: Subscriber, kind: SubscriptionKind, name: string, sinceRevision: number): void {
    const subscribers: Subscribers = this.byName[kind].get(name) ?? new Map();
    if (subscribers.set(session, sinceRevision).size > 1) return;
    this.byName[kind].set(name, subscribers);
    if (kind === 'channel') return;
    const prefix = indexedPrefix(name);
    const patterns = this.#patternsByPrefix.get(prefix) ?? new KeyedMap();
    patterns.set(name, subscribers);
    this.#patternsByPrefix.set(prefix, patterns);
    this.#prefixLengths.add(prefix.length);
    this.wildcardBytes += wildcardBytes(name);
  }

  remove(session: Subscriber, kind: SubscriptionKind, name: string): void {
    const subscribers = this.byName[kind].get(name);
    if (!subscribers?.delete(session) || subscribers.size > 0) return;
    this.byName[kind].delete(name);
    if (kind === 'channel') return;
    const prefix = indexedPrefix(name);
    const patterns = this.#patternsByPrefix.get(prefix);
    if (patterns?.delete(name) && patterns.size === 0) this.#patternsByPrefix.delete(prefix);
    this.wildcardBytes -= wildcardBytes(name);
  }

  /** Returns the patterns that the index cannot rule out for `channel`. It copies them, so that a loop over them ends. */
  candidatePatterns(channel: string): (readonly [string, Subscribers])[] {
    return this.#indexEntries(channel).flatMap((patterns) => [...patterns]);
  }

  #indexEntries(channel: string): KeyedMap<string, Subscribers>[] {
    const lengths = [...this.#prefixLengths].filter((length) => length <= channel.length);
    return lengths.flatMap((length) => this.#patternsByPrefix.get(channel.slice(0, length)) ?? []);
  }

  /** Queues a message, unless it cannot match any of the subscriptions. */
  offer(message: PublishedMessage): void {
    if (!this.byName.channel.has(message.channel) && this.#indexEntries(message.channel).length === 0) return;
    this.#queuedBytes += bytesOf(message);
    if (this.#queue.add(message).size === 1)
      this.drained = this.#timeSlicer.forEach(this.#deliverQueued(), () => undefined, this.#user);
  }

  /** Yields before each small step. */
  *#deliverQueued(): Generator<void> {
    for (const message of this.#queue) {
      yield;
      const { channel, text, includePattern } = message;
      if (text.length >= SHARED_BYTES_MIN) message.body ??= new SharedMessage(bulk(text), this.#timeSlicer);
      yield* send(message, this.byName.channel.get(channel), 'message');
      for (const [pattern, subscribers] of this.candidatePatterns(channel)) {
        yield;
        if (subscribers.size > 0 && includePattern(pattern) && matchesGlob(pattern, channel))
          yield* send(message, subscribers, 'pmessage', pattern);
      }
      this.#queue.delete(message);
      this.#queuedBytes -= bytesOf(message);
    }
  }
}

function* send(
  { channel, text, body, revision }: PublishedMessage,
  subscribers: Subscribers | undefined,
  ...prefix: string[]
): Generator<void> {
  if (subscribers === undefined) return;
  const items = [...prefix.map(bulk), bulk(channel), body === undefined ? bulk(text) : ''];
  // Encode the push message once for each protocol version.
  const [resp2, resp3] = [push(/* resp3 */ false, items), push(/* resp3 */ true, items)];
  for (const [session, sinceRevision] of subscribers) {
    if (revision > sinceRevision) session.connection.push(session.resp3 ? resp3 : resp2, body);
    yield;
  }
}
