// The payload of the log entry that splits a shard: the new shard's Raft group, its start key and its configuration.
// In TypeScript, the product only encodes it. `decodeSplit` is the simulator's decoder.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeSplit } from '../../../ts/proto/split-record.js';
import { decodeSplit } from '../../support/split-record.js';

const split = { group: 7, key: Uint8Array.from([109]), conf: Uint8Array.from([1, 2]) };

test('a split record encodes to the documented bytes and decodes to the same values', () => {
  const encoded = encodeSplit(split);
  assert.deepEqual([...encoded], [1, 0, 0, 0, 7, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 109, 1, 2]);
  const atOffset = new Uint8Array([9, ...encoded, 9]).subarray(1, -1);
  assert.deepEqual(decodeSplit(atOffset), split);
});

test("the simulator's decoder rejects a truncated or invalid split record", () => {
  const valid = encodeSplit(split);
  const invalid = [valid.subarray(0, 15), valid.subarray(0, -1), encodeSplit({ ...split, group: 0 }), valid.with(0, 2)];
  for (const payload of invalid) assert.throws(() => decodeSplit(payload), { code: 'ERAFT_BAD_REQUEST' });
});
