// Translates changes of keys to Redis keyspace notifications, and holds the `notify-keyspace-events` setting.
import { CHANGE, type RawChange } from '../../proto/change-frames.js';
import { splitStoredKey } from './databases.js';
import { throwRedisError, toByteString } from './replies.js';

/**
 * The events for a change whose `cause` is not in `EVENTS_BY_CAUSE`. Each name is prefixed with the letter of its class
 * in `notify-keyspace-events`: `$` for string commands, `g` for generic commands, `x` for expiry, and `h`, `l`, `s`,
 * `z` and `t` for the collections. `touch` changes only a key's TTL.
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
  11: [],
  12: ['gmove_from'],
  13: ['gmove_to'],
  14: ['$setbit'],
  15: ['lsortstore'],
  16: ['hhset'],
  17: ['hhdel'],
  18: ['hhincrby'],
  19: ['hhincrbyfloat'],
  20: ['llpush'],
  21: ['lrpush'],
  22: ['llpop'],
  23: ['lrpop'],
  24: ['llinsert'],
  25: ['llset'],
  26: ['llrem'],
  27: ['lltrim'],
  28: ['ssadd'],
  29: ['ssrem'],
  30: ['sspop'],
  31: ['ssinterstore'],
  32: ['ssunionstore'],
  33: ['ssdiffstore'],
  34: ['zzadd'],
  35: ['zzincr'],
  36: ['zzrem'],
  37: ['zzpopmin'],
  38: ['zzpopmax'],
  39: ['zzremrangebyrank'],
  40: ['zzremrangebyscore'],
  41: ['zzremrangebylex'],
  42: ['zzrangestore'],
  43: ['zzinterstore'],
  44: ['zzunionstore'],
  45: ['zzdiffstore'],
  46: ['txadd'],
  47: ['txdel'],
  48: ['txtrim'],
  49: ['txsetid'],
  50: ['txgroup-create'],
  51: ['txgroup-setid'],
  52: ['txgroup-destroy'],
  53: ['txgroup-createconsumer'],
  54: ['txgroup-delconsumer'],
};
/** The classes for which the flag `A` is shorthand in `notify-keyspace-events`. */
const EVENT_CLASSES = 'g$lshzxetd';
/** `K` and `E` enable the keyspace and keyevent channels. `n` and `m` are accepted, but have no events here. */
const VALID_FLAGS = [...`${EVENT_CLASSES}nKEm`];

/** A bit mask of the kinds of changes that cause notifications. */
export const KEY_CHANGE_KINDS = (1 << CHANGE.put) | (1 << CHANGE.delete) | (1 << CHANGE.touch);
/** The common prefix of the `__keyspace@…` and `__keyevent@…` channel names. */
export const EVENT_PREFIX = '__key';

/** Returns true for a change that Redis does not announce, such as XACK. It adds no element. */
export const isSilent = ({ cause }: Pick<RawChange, 'cause'>): boolean => EVENTS_BY_CAUSE[cause]?.length === 0;

function eventsOf(kind: number, cause: number): string[] {
  const events = EVENTS_BY_CAUSE[cause] ?? EVENTS_BY_KIND[kind] ?? [];
  // A command that removes the last element of a collection also deletes its key.
  return kind === CHANGE.delete && /^[hlsz]/.test(events[0] ?? '') ? [...events, 'gdel'] : events;
}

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
    const [database, name] = splitStoredKey(toByteString(key));
    for (const event of eventsOf(kind, cause)) {
      if (!this.#flags.includes(event.charAt(0))) continue;
      if (this.#flags.includes('K')) yield [`__keyspace@${database}__:${name}`, event.slice(1)];
      if (this.#flags.includes('E')) yield [`__keyevent@${database}__:${event.slice(1)}`, name];
    }
  }
}
