// Compares the operations on key ranges with operations on the sets of their keys, for all ranges over a few bounds.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fromLatin1, toLatin1 } from '../../../ts/base/bytes.js';
import {
  contains,
  covers,
  EMPTY_RANGE,
  findRange,
  fromLatin1Range,
  hasKeys,
  intersect,
  type KeyRange,
  overlaps,
  overlapsAny,
  prefixRange,
  RangeSet,
  rangeAfterKey,
  rangeAfterShard,
  singleKeyRange,
  toLatin1Range,
} from '../../../ts/base/key-range.js';

const BOUNDS = ['', 'a', 'a\0', 'b', '\xff'];
/** In ascending order, with a key at, between and beyond the bounds. */
const KEYS = ['\0', 'a', 'a\0', 'a\0\0', 'aa', 'b', 'c', '\xff', '\xff\xff'];
const RANGES = BOUNDS.flatMap((first, i) => BOUNDS.filter((_, j) => j === 0 || j > i).map((end) => ({ first, end })));
const PAIRS = RANGES.flatMap((a) => RANGES.map((b) => [a, b] as const));

const keysOf = ({ first, end }: KeyRange<string>) => KEYS.filter((key) => first <= key && (end === '' || key < end));
const commonKeys = (a: KeyRange<string>, b: KeyRange<string>) => keysOf(a).filter((key) => keysOf(b).includes(key));

function assertKeys(range: KeyRange, expected: readonly string[]): void {
  assert.deepEqual(keysOf(toLatin1Range(range)), expected);
  assert.equal(range === EMPTY_RANGE, expected.length === 0);
  assert.equal(hasKeys(range), expected.length > 0);
}

test('contains, overlaps and covers agree with the keys of the ranges, as bytes and as Latin-1 strings', () => {
  for (const [a, b] of PAIRS) {
    const [bytesA, bytesB] = [fromLatin1Range(a), fromLatin1Range(b)];
    const count = commonKeys(a, b).length;
    for (const actual of [overlaps(a, b), overlaps(bytesA, bytesB)]) assert.equal(actual, count > 0);
    for (const actual of [covers(a, b), covers(bytesA, bytesB)]) assert.equal(actual, count === keysOf(b).length);
    for (const key of KEYS)
      for (const actual of [contains(a, key), contains(bytesA, fromLatin1(key))])
        assert.equal(actual, keysOf(a).includes(key));
  }
});

test('a computed range has exactly the expected keys, and is EMPTY_RANGE if there are none', () => {
  for (const [a, b] of PAIRS) {
    const [range, shard] = [fromLatin1Range(a), fromLatin1Range(b)];
    assertKeys(intersect(range, shard), commonKeys(a, b));
    if (!overlaps(a, b)) continue;
    const outside = keysOf(a).filter((key) => !keysOf(b).includes(key));
    const [below, above] = [outside.filter((key) => key < b.first), outside.filter((key) => key >= b.first)];
    assertKeys(rangeAfterShard(range, shard, /* reverse */ true), below);
    assertKeys(rangeAfterShard(range, shard, /* reverse */ false), above);
  }
  for (const key of KEYS) {
    const bytes = fromLatin1(key);
    const withPrefix = KEYS.filter((other) => other.startsWith(key));
    assertKeys(singleKeyRange(bytes), [key]);
    assertKeys(prefixRange(bytes), withPrefix);
    for (const range of RANGES.filter((each) => contains(each, key))) {
      const after = (reverse: boolean) => keysOf(toLatin1Range(rangeAfterKey(fromLatin1Range(range), bytes, reverse)));
      assert.deepEqual([...after(true), toLatin1(bytes), ...after(false)], keysOf(range));
    }
  }
});

test('a search of sorted ranges finds what a comparison with each of them finds', () => {
  for (const sorted of PAIRS.filter(([a, b]) => a.end !== '' && a.end <= b.first)) {
    for (const key of KEYS)
      assert.equal(
        findRange(sorted, key),
        sorted.find((range) => contains(range, key)),
      );
    for (const other of RANGES) assert.equal(overlapsAny(sorted, other), sorted.some(overlaps.bind(undefined, other)));
  }
});

test('a RangeSet is the union of its ranges', () => {
  for (const added of PAIRS.flatMap((pair) => RANGES.map((third) => [...pair, third]))) {
    const set = new RangeSet();
    for (const range of added) set.add(fromLatin1Range(range));
    const keys = added.flatMap(keysOf);
    for (const key of KEYS) assert.equal(set.contains(fromLatin1(key)), keys.includes(key));
    for (const other of RANGES) {
      const expected = keysOf(other).some((key) => keys.includes(key));
      assert.equal(set.overlaps(fromLatin1Range(other)), expected);
    }
  }
});
