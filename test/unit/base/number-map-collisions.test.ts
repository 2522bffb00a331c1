// Hash-flooding resistance of NumberMap. Clients choose their request numbers, so colliding keys would let a client
// make every lookup slow.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NumberMap } from '../../../ts/base/number-map.js';

const KEY_COUNT = 256;
const SECTIONS = 16;

/** Returns the keys in slot order, which is the order in which `keysWhere` scans the table. */
function inTableOrder(MapClass: typeof NumberMap, keys: readonly number[]): number[] {
  const map = new MapClass<true>();
  for (const key of keys) map.add(key, true);
  return map.keysWhere(() => true);
}

/**
 * Inserts the keys into a table with other keys, and counts the sections of the table that they occupy. Colliding keys
 * are adjacent, so they occupy few sections.
 */
function sectionsOccupied(keys: readonly number[]): number {
  const others = Array.from({ length: 16 * KEY_COUNT }, (_, i) => Math.imul(i + 1, 0x9e37_79b1) >>> 0);
  const order = inTableOrder(NumberMap, [...others, ...keys]);
  return new Set(keys.map((key) => Math.floor((SECTIONS * order.indexOf(key)) / order.length))).size;
}

test('keys with any power-of-two stride are spread over the table', () => {
  for (let stride = 1; stride * KEY_COUNT <= 2 ** 32; stride *= 2) {
    const keys = Array.from({ length: KEY_COUNT }, (_, i) => i * stride);
    assert.ok(sectionsOccupied(keys) > SECTIONS / 2, `stride ${stride}`);
  }
});

test("keys that collide in a client's process do not collide in the server's process", async () => {
  // A second instance of the module has its own hash seed, as another process would.
  const url = new URL('../../../ts/base/number-map.js?client', import.meta.url);
  const { NumberMap: ClientNumberMap } = (await import(url.href)) as { NumberMap: typeof NumberMap };
  const candidates = Array.from({ length: 200_000 }, (_, i) => i + 1);
  const colliding = inTableOrder(ClientNumberMap, candidates).slice(1_000, 1_000 + KEY_COUNT);
  assert.ok(sectionsOccupied(colliding) > SECTIONS / 2);
});
