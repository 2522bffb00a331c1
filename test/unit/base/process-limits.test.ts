// Tests how a node divides the limit on open files.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkOpenFilesLimit, descriptorShares } from '../../../ts/base/process-limits.js';

test('connections and table files together leave descriptors for the rest of a node, under any accepted limit', () => {
  for (const limit of [256, 300, 1024, 4096, 65_536]) {
    checkOpenFilesLimit(limit);
    const { store, peerHandshakes, clients } = descriptorShares(limit);
    assert.ok(store >= 64 && peerHandshakes >= 16 && clients >= 60, `${limit}`);
    assert.ok(limit - store - peerHandshakes - clients >= 100, `${limit}`);
  }
  assert.throws(() => checkOpenFilesLimit(255), { code: 'ERAFT_CONFIG' });
});
