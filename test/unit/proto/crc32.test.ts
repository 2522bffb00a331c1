import assert from 'node:assert/strict';
import { test } from 'node:test';
import { crc32 } from 'node:zlib';
import { crc32OfRange } from '../../../ts/proto/crc32.js';

test('the checksum of a range of any length and position equals that of zlib', () => {
  const bytes = Uint8Array.from({ length: 256 }, (_, i) => i * 167 + 13);
  for (let start = 0; start <= bytes.length; start++)
    for (let end = start; end <= bytes.length; end++)
      assert.equal(crc32OfRange(bytes, start, end), crc32(Buffer.from(bytes.subarray(start, end))));
});
