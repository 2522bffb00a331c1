// Translates changes of keys to Redis keyspace notifications, and holds the `notify-keyspace-events` setting.
import type { RawChange } from '../../client/watch/change-log.js';
import { CHANGE } from '../../proto/change-frames.js';
import { throwRedisError, toByteString } from './replies.js';

/**
 * The events for a change whose `cause` is not in `EVENTS_BY_CAUSE`. Each name is prefixed with the letter of its class
 * in `notify-keyspace-events`: `$` for string commands, `g` for generic commands, and `x` for expiry. `touch` changes
 * only a key's TTL.
 */
const EVENTS_BY_KIND: Readonly<Record<number, string[]>> = {
  [CHANGE.put]: ['$set'],
  [CHANGE.delete]: ['gdel'],
  [CHANGE.touch]: ['gexpire'],
};
/**
 * The events for a change that was caused by expiry or by a specific Redis command (2 is a SET with a TTL). The numbers
 * are the values of `Event` in native/redis/src/request.rs.
 */
const EVENTS_BY_CAUSE: Readonly<Record<number, string[]>> = {
  1: ['xexpired'],
  2: ['$set', 'gexpire'],
  3: ['$incrby'],
  4: ['$incrbyfloat'],
  5: ['$append'],
  6: ['$setrange'],
  7: ['grename_from'],
  8: ['grename_to'],
  9: ['gcopy_to'],
  10: ['gpersist'],
};
/** The classes for which the flag `A` is shorthand in `notify-keyspace-events`. */
const EVENT_CLASSES = 'g$lshzxetd';
/** `K` and `E` enable the keyspace and keyevent channels. `n` and `m` are accepted, but have no events here. */
const VALID_FLAGS = [...`${EVENT_CLASSES}nKEm`];

/** A bit mask of the kinds of changes that cause notifications. */
export const KEY_CHANGE_KINDS = (1 << CHANGE.put) | (1 << CHANGE.delete) | (1 << CHANGE.touch);
/** The common prefix of the `__keyspace@…` and `__keyevent@…` channel names. */
export const EVENT_PREFIX = '__key';

export class KeyspaceEvents {
  /**
   * False until CONFIG SET is used on this node. Until then, all events are enabled, but broker.ts delivers them only
   * to subscriptions that start with `__` (not to `*`, for example). This default keeps notifications working after a
   * client fails over to a node on which it has not run CONFIG SET.
   */
  isConfigured = false;
  #flags = `${EVENT_CLASSES}KE`;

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
    this.#flags = validFlags.join('');
    this.isConfigured = true;
  }

  *notificationsFor({ kind, cause, key }: RawChange): Iterable<[channel: string, message: string]> {
    for (const event of EVENTS_BY_CAUSE[cause] ?? EVENTS_BY_KIND[kind] ?? []) {
      if (!this.#flags.includes(event.charAt(0))) continue;
      if (this.#flags.includes('K')) yield [`__keyspace@0__:${toByteString(key)}`, event.slice(1)];
      if (this.#flags.includes('E')) yield [`__keyevent@0__:${event.slice(1)}`, toByteString(key)];
    }
  }
}
