import assert from 'node:assert/strict';
import { test } from 'node:test';
import { copyOptions } from '../../../ts/base/objects.js';

test('copied options keep their values, even those that are nested or not enumerable', () => {
  const options = { dryRun: true, peers: { 1: 'a' }, logger: {} };
  const copy = copyOptions(Object.defineProperty(options, 'dryRun', { enumerable: false }));
  options.dryRun = false;
  options.peers[1] = 'b';
  assert.deepEqual([copy.dryRun, copy.peers], [true, { 1: 'a' }]);
  assert.equal(copy.logger, options.logger);
});
