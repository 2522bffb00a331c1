// Tests the peer handshake: a rejection must name the right node as the cause.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { infoOf } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';
import type { PeerHello } from '../../ts/proto/peer-hello.js';
import { judgeHello, type OwnView } from '../../ts/transport/handshake.js';
import { goldenFile } from '../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

const LEVEL = BUILD.levels[0];

function view(more: Partial<OwnView>): OwnView {
  const memberUid = (id: number) => (id === 1 ? 'new' : undefined);
  return { founders: 'f', cluster: '', replica: 1, uid: 'new', newestId: 1, level: LEVEL, memberUid, ...more };
}

function hello(more: Partial<PeerHello>): PeerHello {
  const facts = { bootstrapId: 'f', cluster: 'c', node: 2, uid: 'two', to: 1, knownUid: null };
  return { ...infoOf(BUILD), ...facts, ...more } as PeerHello;
}

test('a node whose data was wiped reports its own identity mismatch, not that its peers were removed', () => {
  const refusal = judgeHello(view({}), hello({ knownUid: 'old' }), null);
  assert.deepEqual([refusal?.code, refusal?.subjectNode], ['ERAFT_REPLICA_UNKNOWN', 1]);
  assertGolden('emptied replica', refusal?.told ?? '');
  const removed = judgeHello(view({}), hello({ knownUid: 'new', node: 1, uid: 'other' }), null);
  assert.equal(removed?.code, 'ERAFT_CONFIG');
  const gone = judgeHello(view({ newestId: 4 }), hello({ knownUid: 'new' }), null);
  assertGolden('removed replica', gone?.told ?? '');
});

test('a node that is dialled under another node id suggests eraft node replace', () => {
  const refusal = judgeHello(view({}), hello({ to: 4 }), null);
  assert.match(refusal?.told ?? '', /eraft node replace 4 1\b/);
});
