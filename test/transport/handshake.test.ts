// Tests the peer handshake: a rejection must name the right node as the cause.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toBuildInfo } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';
import type { PeerHello } from '../../ts/proto/peer-hello.js';
import { validateHello, type LocalView } from '../../ts/transport/handshake.js';
import { goldenFile } from '../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

const LEVEL = BUILD.levels[0];

function view(more: Partial<LocalView>): LocalView {
  const memberUid = (id: number) => (id === 1 ? 'new' : undefined);
  return { bootstrapId: 'f', clusterId: '', nodeId: 1, uid: 'new', highestNodeId: 1, level: LEVEL, memberUid, ...more };
}

function hello(more: Partial<PeerHello>): PeerHello {
  const facts = { bootstrapId: 'f', cluster: 'c', node: 2, uid: 'two', to: 1, knownUid: null };
  return { ...toBuildInfo(BUILD), ...facts, ...more } as PeerHello;
}

test('a node whose data was wiped reports its own identity mismatch, not that its peers were removed', () => {
  const refusal = validateHello(view({}), hello({ knownUid: 'old' }), null);
  assert.deepEqual([refusal?.code, refusal?.subjectNode], ['ERAFT_REPLICA_UNKNOWN', 1]);
  assertGolden('emptied replica', refusal?.publicReason ?? '');
  const removed = validateHello(view({}), hello({ knownUid: 'new', node: 1, uid: 'other' }), null);
  assert.equal(removed?.code, 'ERAFT_CONFIG');
  const gone = validateHello(view({ highestNodeId: 4 }), hello({ knownUid: 'new' }), null);
  assertGolden('removed replica', gone?.publicReason ?? '');
});

test('a node that is dialled under another node id suggests eraft node replace', () => {
  const refusal = validateHello(view({}), hello({ to: 4 }), null);
  assert.match(refusal?.publicReason ?? '', /eraft node replace 4 1\b/);
});
