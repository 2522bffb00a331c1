// Translates changes to Redis keyspace notifications, and holds the `notify-keyspace-events` setting.
import type { RawChange } from '../client/watches/history.js';
import { CHANGE } from '../proto/change-frames.js';
import { refuse, textOf } from './replies.js';

/** Each event name is prefixed with the letter of its class in `notify-keyspace-events`. */
const BY_KIND: Readonly<Record<number, string[]>> = {
  [CHANGE.put]: ['$set'],
  [CHANGE.delete]: ['gdel'],
  [CHANGE.touch]: ['gexpire'],
};
/** The numbers are the values of `Event` in native/core/src/redis/mod.rs. */
const BY_CAUSE: Readonly<Record<number, string[]>> = {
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
const CLASSES = 'g$lshzxetd';
const LETTERS = [...`${CLASSES}nKEm`];

export const KEY_CHANGES = (1 << CHANGE.put) | (1 << CHANGE.delete) | (1 << CHANGE.touch);
export const EVENT_PREFIX = '__key';

export class KeyspaceEvents {
  /**
   * False until CONFIG SET is used on this node. Until then all events are enabled, but only for subscriptions that
   * start with `__`. A client that fails over to another node therefore keeps its notifications without repeating the
   * setting.
   */
  isConfigured = false;
  #letters = `${CLASSES}KE`;

  get setting(): string {
    return this.#letters.replace(CLASSES, 'A');
  }

  /** Applies a value of `notify-keyspace-events`. @throws RedisError if it contains an unknown flag. */
  configure(setting: string): void {
    const given = new Set(setting);
    if (given.delete('A')) for (const letter of CLASSES) given.add(letter);
    const known = LETTERS.filter((letter) => given.has(letter));
    if (known.length < given.size) refuse(`ERR CONFIG SET failed: the valid event flags are A${LETTERS.join('')}`);
    this.#letters = known.join('');
    this.isConfigured = true;
  }

  *of({ kind, cause, key }: RawChange): Iterable<[channel: string, message: string]> {
    for (const event of BY_CAUSE[cause] ?? BY_KIND[kind] ?? []) {
      if (!this.#letters.includes(event.charAt(0))) continue;
      if (this.#letters.includes('K')) yield [`__keyspace@0__:${textOf(key)}`, event.slice(1)];
      if (this.#letters.includes('E')) yield [`__keyevent@0__:${event.slice(1)}`, textOf(key)];
    }
  }
}
