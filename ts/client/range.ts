// Converts the range options of the API to half-open key ranges, and provides operations on such ranges.
import { assertBytes, type Bytes, compareBytes, copyBytes, nextKey, prefixEnd } from '../base/bytes.js';
import { LIMITS } from '../base/limits.js';
import type { KeyRange } from './key-value.js';
import { validateOptionNames } from './options.js';
import { keyTooLarge } from './size-errors.js';

export type RangeOptions = Readonly<KeyRange>;

export interface Range {
  /** The inclusive lower bound. Empty if unbounded. */
  readonly first: Uint8Array;
  /** The exclusive upper bound. Empty if unbounded. */
  readonly end: Uint8Array;
}

const UNBOUNDED = new Uint8Array(0);

export const BOUNDS = ['prefix', 'gte', 'gt', 'lt', 'lte'] as const;
const DELETE_RANGE_OPTION_NAMES = [...BOUNDS, 'reverse', 'limit', 'signal', 'timeoutMs'];

/**
 * Rejects deleteRange arguments that are probably a mistake. Otherwise a misspelled option, an undefined bound or a
 * missing range could delete every key.
 *
 * @param extraArgument - The second argument that the caller passed to deleteRange, if any. deleteRange takes only one,
 *   so a `limit` given there would be ignored.
 * @throws TypeError
 */
export function validateDeleteRange(options: KeyRange<unknown>, extraArgument: unknown): void {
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
  const checkedBound = givenBounds.length === 1 && 'gt' in options ? 'gt' : 'prefix';
  if ((options[checkedBound] as ArrayLike<unknown> | undefined)?.length === 0)
    throw new TypeError(`deleteRange option ${checkedBound} is empty; ${advice}`);
}

/** Returns the deleteRange bounds for a prefix that may be empty on purpose, and then selects all keys. */
export function prefixOrAllKeys<P extends Bytes>(prefix: P): { prefix: P } | { gte: P } {
  return prefix.length === 0 ? { gte: prefix } : { prefix };
}

/**
 * A valid range that contains no keys. Its bounds are one zero byte, because empty bounds would mean unbounded. Callers
 * compare against it by identity.
 */
export const EMPTY_RANGE: Range = { first: new Uint8Array([0]), end: new Uint8Array([0]) };

/**
 * Returns the intersection of all given bounds, or the `EMPTY_RANGE` object if it contains no keys.
 *
 * @throws TypeError or ERAFT_KEY_TOO_LARGE for an invalid bound.
 */
export function resolveRange(options: RangeOptions): Range {
  const lowerBounds: (Uint8Array | undefined)[] = [];
  const upperBounds: (Uint8Array | undefined)[] = [];
  if (options.prefix !== undefined) {
    const prefix = parseBound(options.prefix, 'prefix');
    lowerBounds.push(prefix);
    const end = prefixEnd(prefix);
    if (end !== undefined) upperBounds.push(end);
  }
  if (options.gte !== undefined) lowerBounds.push(parseBound(options.gte, 'gte'));
  if (options.gt !== undefined) lowerBounds.push(smallestKeyAfter(parseBound(options.gt, 'gt')));
  if (options.lt !== undefined) upperBounds.push(parseBound(options.lt, 'lt'));
  if (options.lte !== undefined) {
    const lte = parseBound(options.lte, 'lte');
    // Keys are never empty, so none is less than or equal to the empty key.
    if (lte.length === 0) return EMPTY_RANGE;
    const end = smallestKeyAfter(lte);
    if (end !== undefined) upperBounds.push(end);
  }
  return intersectBounds(lowerBounds, upperBounds);
}

/**
 * Returns the range from the highest lower bound to the lowest upper bound. An undefined lower bound stands for `gt`
 * with the greatest possible key, and makes the range empty.
 */
function intersectBounds(
  lowerBounds: readonly (Uint8Array | undefined)[],
  upperBounds: readonly (Uint8Array | undefined)[],
): Range {
  let first: Uint8Array = UNBOUNDED;
  for (const candidate of lowerBounds) {
    if (candidate === undefined) return EMPTY_RANGE;
    if (compareBytes(candidate, first) > 0) first = candidate;
  }
  let end: Uint8Array | undefined;
  for (const candidate of upperBounds) {
    if (candidate !== undefined && (end === undefined || compareBytes(candidate, end) < 0)) end = candidate;
  }
  if (end === undefined) return { first, end: UNBOUNDED };
  // Here an empty `end` comes from `lt: ''`, which matches no key. It must not be returned as "unbounded".
  return compareBytes(first, end) < 0 && end.length > 0 ? { first, end } : EMPTY_RANGE;
}

export function intersect(a: Range, b: Range): Range {
  const upperBounds = [a.end, b.end].filter((end) => end.length > 0);
  return intersectBounds([a.first, b.first], upperBounds);
}

/** Returns true if the ranges may have a key in common. */
export function overlaps(a: Range, b: Range): boolean {
  const aEndsFirst = a.end.length > 0 && compareBytes(a.end, b.first) <= 0;
  const bEndsFirst = b.end.length > 0 && compareBytes(b.end, a.first) <= 0;
  return !aEndsFirst && !bEndsFirst;
}

export function contains({ first, end }: Range, key: Uint8Array): boolean {
  return compareBytes(first, key) <= 0 && (end.length === 0 || compareBytes(key, end) < 0);
}

/** A union of ranges, with lookups in logarithmic time. */
export class RangeSet {
  /** Disjoint, and in key order. */
  readonly #ranges: Range[] = [];

  add(range: Range): void {
    let { first, end } = range;
    const start = this.#indexFrom(first);
    let next = start;
    for (let other = this.#ranges[next]; other !== undefined && overlaps(other, range); other = this.#ranges[++next]) {
      if (compareBytes(other.first, first) < 0) first = other.first;
      if (end.length > 0 && contains(other, end)) end = other.end;
    }
    this.#ranges.splice(start, next - start, { first, end });
  }

  overlaps(range: Range): boolean {
    const candidate = this.#ranges[this.#indexFrom(range.first)];
    return candidate !== undefined && overlaps(candidate, range);
  }

  contains(key: Uint8Array): boolean {
    return contains(this.#ranges[this.#indexFrom(key)] ?? EMPTY_RANGE, key);
  }

  /** Returns the index of the first range that ends after `key`. */
  #indexFrom(key: Uint8Array): number {
    let low = 0;
    for (let high = this.#ranges.length; low < high; ) {
      const middle = (low + high) >> 1;
      const end = this.#ranges[middle]?.end ?? UNBOUNDED;
      if (end.length > 0 && compareBytes(end, key) <= 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** Returns the part of `range` that lies in `shard`. The shard must contain the start or the end of the range. */
export function clampToShard(range: Range, shard: Range): Range {
  const first = compareBytes(range.first, shard.first) >= 0 ? range.first : shard.first;
  const endsInShard = shard.end.length === 0 || (range.end.length > 0 && compareBytes(range.end, shard.end) <= 0);
  return { first, end: endsInShard ? range.end : shard.end };
}

/**
 * Returns the part of `range` that a scan has left after `shard`: the higher keys, or the lower ones if `reverse` is
 * set.
 */
export function rangeAfterShard(range: Range, shard: Range, reverse: boolean): Range {
  if (reverse)
    return compareBytes(range.first, shard.first) < 0 ? { first: range.first, end: shard.first } : EMPTY_RANGE;
  const extendsPastShard = shard.end.length > 0 && (range.end.length === 0 || compareBytes(shard.end, range.end) < 0);
  return extendsPastShard ? { first: shard.end, end: range.end } : EMPTY_RANGE;
}

/**
 * Returns the part of `range` that a scan has left after `key`: the higher keys, or the lower ones if `reverse` is set.
 */
export function rangeAfterKey(range: Range, key: Uint8Array, reverse: boolean): Range {
  if (reverse) return compareBytes(range.first, key) < 0 ? { first: range.first, end: key } : EMPTY_RANGE;
  const first = smallestKeyAfter(key);
  if (first === undefined || (range.end.length > 0 && compareBytes(first, range.end) >= 0)) return EMPTY_RANGE;
  return { first, end: range.end };
}

/** Returns undefined if `key` is the greatest possible key. */
function smallestKeyAfter(key: Uint8Array): Uint8Array | undefined {
  return nextKey(key, LIMITS.keyBytesMax);
}

function parseBound(value: Bytes, name: string): Uint8Array {
  assertBytes(value, name);
  const bytes = copyBytes(value);
  if (bytes.length > LIMITS.keyBytesMax) throw keyTooLarge(bytes.length, LIMITS.keyBytesMax);
  return bytes;
}
