// Translates changes of keys to Redis keyspace notifications, and holds the `notify-keyspace-events` setting.
import { CHANGE, type RawChange } from '../../proto/change-frames.js';
import type { SharedCounts } from '../../server/common/shared-counts.js';
import { splitStoredKey } from '../proto/databases.js';
import { EVENTS_BY_CAUSE, type KeyspaceEvent } from '../proto/generated/events.js';
import { throwRedisError, toByteString } from './replies.js';
import type { Siblings } from './siblings.js';

const DELETED: KeyspaceEvent = ['g', 'del'];
/**
 * The events for a change whose cause is not listed in proto/redis-events.txt. `touch` changes only a key's TTL.
 * The classes are `$` for strings, `g` for generic commands, `x` for expiry, and `h`, `l`, `s`, `z` and `t` for the
 * collections.
 */
const EVENTS_BY_KIND: Readonly<Record<number, readonly KeyspaceEvent[]>> = {
  [CHANGE.put]: [['$', 'set']],
  [CHANGE.delete]: [DELETED],
  [CHANGE.touch]: [['g', 'expire']],
};
/** The classes for which the flag `A` is shorthand in `notify-keyspace-events`. */
const EVENT_CLASSES = 'g$lshzxetd';
/** Hashes, lists, sets and sorted sets. An empty stream keeps its key. */
const CLASSES_DELETED_WHEN_EMPTY = 'hlsz';
/** `K` and `E` enable the keyspace and keyevent channels. `n` and `m` are accepted, but have no events here. */
const VALID_FLAGS = [...`${EVENT_CLASSES}nKEm`];

/** A bit mask of the kinds of changes that cause notifications. */
export const KEY_CHANGE_KINDS = (1 << CHANGE.put) | (1 << CHANGE.delete) | (1 << CHANGE.touch);
/** The common prefix of the `__keyspace@…` and `__keyevent@…` channel names. */
export const EVENT_PREFIX = '__key';

/**
 * Returns true for a change that Redis does not announce, such as XACK. A silent change adds no element, so it need not
 * wake blocked clients.
 */
export const isSilent = ({ cause }: Pick<RawChange, 'cause'>): boolean => EVENTS_BY_CAUSE[cause]?.length === 0;

function eventsOf(kind: number, cause: number): readonly KeyspaceEvent[] {
  const events = EVENTS_BY_CAUSE[cause] ?? EVENTS_BY_KIND[kind] ?? [];
  // A command that removes the last element of a collection also deletes its key.
  return kind === CHANGE.delete && events.some(([eventClass]) => CLASSES_DELETED_WHEN_EMPTY.includes(eventClass))
    ? [...events, DELETED]
    : events;
}

interface KeyspaceEventsDeps {
  readonly siblings: Siblings;
  readonly counts: SharedCounts;
}

export class KeyspaceEvents {
  readonly #deps: KeyspaceEventsDeps;
  readonly #setOnSiblings: (flags: string, ticket: number) => void;
  #flags = `${EVENT_CLASSES}KE`;
  /** The number that the latest CONFIG SET drew from a shared counter. The highest wins, so all threads agree. */
  #ticket: number | undefined;

  constructor(deps: KeyspaceEventsDeps) {
    this.#deps = deps;
    this.#setOnSiblings = deps.siblings.update('keyspace events', this.#set.bind(this));
  }

  /**
   * False until CONFIG SET is used on this node. Until then, all events are enabled, but broker.ts delivers them only
   * to subscriptions that start with `__` (not to `*`, for example). This default keeps notifications working after a
   * client fails over to a node on which it has not run CONFIG SET.
   */
  get isConfigured(): boolean {
    return this.#ticket !== undefined;
  }

  get setting(): string {
    return this.#flags.replace(EVENT_CLASSES, 'A');
  }

  /** Applies a value of `notify-keyspace-events`. @throws RedisError if it contains an unknown flag. */
  configure(setting: string): void {
    const requested = new Set(setting);
    if (requested.delete('A')) for (const flag of EVENT_CLASSES) requested.add(flag);
    const validFlags = VALID_FLAGS.filter((flag) => requested.has(flag));
    if (validFlags.length < requested.size)
      throwRedisError(`ERR CONFIG SET failed: the valid event flags are A${VALID_FLAGS.join('')}`);
    const flags = validFlags.join('');
    const ticket = this.#deps.counts.redisLastTicket.add(1);
    this.#set(flags, ticket);
    this.#setOnSiblings(flags, ticket);
  }

  #set(flags: string, ticket: number): void {
    if (ticket <= (this.#ticket ?? 0)) return;
    this.#flags = flags;
    this.#ticket = ticket;
  }

  *notificationsFor({ kind, cause, key }: RawChange): Iterable<[channel: string, message: string]> {
    this.#deps.siblings.receiveUpdates();
    const [database, name] = splitStoredKey(toByteString(key));
    for (const [eventClass, event] of eventsOf(kind, cause)) {
      if (!this.#flags.includes(eventClass)) continue;
      if (this.#flags.includes('K')) yield [`__keyspace@${database}__:${name}`, event];
      if (this.#flags.includes('E')) yield [`__keyevent@${database}__:${event}`, name];
    }
  }
}
