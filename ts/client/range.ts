// Converts the range options of the API to key ranges.
import { assertBytes, type Bytes, copyBytes, nextKey } from '../base/bytes.js';
import { ALL_KEYS, EMPTY_RANGE, intersect, type KeyRange, prefixRange, rangeAfterKey } from '../base/key-range.js';
import { LIMITS } from '../base/limits.js';
import type { RangeOptions } from './key-value.js';
import { CALL_OPTION_NAMES, validateOptionNames } from './options.js';
import { keyTooLarge } from './size-errors.js';

export const BOUNDS = ['prefix', 'gte', 'gt', 'lt', 'lte'] as const;
const DELETE_RANGE_OPTION_NAMES = [...BOUNDS, 'reverse', 'limit', ...CALL_OPTION_NAMES];

/**
 * Rejects deleteRange arguments that are probably a mistake. Otherwise a misspelled option, an undefined bound or a
 * missing range could delete every key.
 *
 * @param extraArgument - The second argument that the caller passed to deleteRange, if any. deleteRange takes only one,
 *   so a `limit` given there would be ignored.
 * @throws TypeError
 */
export function validateDeleteRange(options: RangeOptions<unknown>, extraArgument: unknown): void {
  if (extraArgument !== undefined)
    throw new TypeError('deleteRange takes range and options in one object, as in { prefix: "a", limit: 10 }');
  if (typeof options !== 'object' || options === null)
    throw new TypeError('deleteRange needs an object with a range, as in { prefix: "a" }');
  validateOptionNames('deleteRange', options, DELETE_RANGE_OPTION_NAMES);
  const givenBounds = BOUNDS.filter((name) => name in options);
  const undefinedBound = givenBounds.find((name) => options[name] === undefined);
  if (undefinedBound !== undefined) throw new TypeError(`deleteRange option ${undefinedBound} is undefined`);
  const advice = 'to delete all keys, use { gte: "" }, or { gte: [] } for tuples';
  if (givenBounds.length === 0) throw new TypeError(`deleteRange needs a range, as in { prefix: "a" }; ${advice}`);
  // An empty bound usually comes from an unset variable. Other bounds do not make an empty prefix safe: they were
  // probably meant to narrow the prefix, and may be open at one end.
  // An empty `gt` selects all keys if it is the only bound.
  const checkedBound = givenBounds.length === 1 && 'gt' in options ? 'gt' : 'prefix';
  if ((options[checkedBound] as ArrayLike<unknown> | undefined)?.length === 0)
    throw new TypeError(`deleteRange option ${checkedBound} is empty; ${advice}`);
  // Every tuple extends the empty one.
  if (Array.isArray(options.lte) && options.lte.length === 0)
    throw new TypeError(`deleteRange option lte is empty; ${advice}`);
}

/** Returns the deleteRange bounds for a prefix that may be empty on purpose, and then selects all keys. */
export function prefixOrAllKeys<P extends Bytes>(prefix: P): { prefix: P } | { gte: P } {
  return prefix.length === 0 ? { gte: prefix } : { prefix };
}

/**
 * Returns the intersection of all given bounds, or the `EMPTY_RANGE` object if it contains no keys.
 *
 * @throws TypeError or ERAFT_KEY_TOO_LARGE for an invalid bound.
 */
export function resolveRange(options: RangeOptions): KeyRange {
  let range = ALL_KEYS;
  for (const name of BOUNDS) {
    const bound = options[name];
    if (bound !== undefined) range = intersect(range, rangeOfBound(name, parseBound(bound, name)));
  }
  return range;
}

/** Returns the options that select `range`. This is the inverse of `resolveRange`. */
export function boundsOf({ first, end }: KeyRange): { gte: Uint8Array; lt?: Uint8Array } {
  return end.length === 0 ? { gte: first } : { gte: first, lt: end };
}

function rangeOfBound(name: (typeof BOUNDS)[number], key: Uint8Array): KeyRange {
  const { first, end } = ALL_KEYS;
  switch (name) {
    case 'prefix':
      return prefixRange(key);
    case 'gte':
      return { first: key, end };
    case 'gt':
      return rangeAfterKey(ALL_KEYS, key, /* reverse */ false);
    case 'lt':
      return rangeAfterKey(ALL_KEYS, key, /* reverse */ true);
    case 'lte':
      // Keys are never empty, so none is less than or equal to the empty key.
      return key.length === 0 ? EMPTY_RANGE : { first, end: nextKey(key) ?? end };
  }
}

function parseBound(value: Bytes, name: string): Uint8Array {
  assertBytes(value, name);
  const bytes = copyBytes(value);
  if (bytes.length > LIMITS.keyBytesMax) throw keyTooLarge(bytes.length, LIMITS.keyBytesMax);
  return bytes;
}
