// Tests the peer handshake: a rejection must name the right node as the cause.
//
// Peers start a connection by exchanging hellos, which identify the sender. A uid is the random id of a node's data
// directory, and the bootstrap id is a hash of the cluster's initial configuration. `knownUid` is the uid that the
// sender has on record for the receiver.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toBuildInfo } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';
import type { PeerHello } from '../../ts/proto/peer-hello.js';
import { type LocalIdentity, validateHello } from '../../ts/transport/handshake.js';
import { goldenFile } from '../support/golden.js';

const assertGolden = goldenFile(import.meta.url);

const LEVEL = BUILD.levels[0];

function localIdentity(overrides: Partial<LocalIdentity>): LocalIdentity {
  const memberDirectoryId = (id: number) => (id === 1 ? 'new' : undefined);
  return {
    bootstrapId: 'f',
    clusterId: '',
    nodeId: 1,
    directoryId: 'new',
    highestNodeId: 1,
    level: LEVEL,
    memberDirectoryId,
    ...overrides,
  };
}

function hello(overrides: Partial<PeerHello>): PeerHello {
  const defaults = { bootstrapId: 'f', cluster: 'c', node: 2, directoryId: 'two', to: 1, knownDirectoryId: null };
  return { ...toBuildInfo(BUILD), ...defaults, ...overrides } as PeerHello;
}

test('a node whose data was wiped reports its own identity mismatch, not that its peers were removed', () => {
  const rejection = validateHello(localIdentity({}), hello({ knownDirectoryId: 'old' }), null);
  assert.deepEqual([rejection?.code, rejection?.subjectNode], ['ERAFT_IDENTITY_MISMATCH', 1]);
  assertGolden('emptied replica', rejection?.publicReason ?? '');
  const duplicateId = validateHello(
    localIdentity({}),
    hello({ knownDirectoryId: 'new', node: 1, directoryId: 'other' }),
    null,
  );
  assert.equal(duplicateId?.code, 'ERAFT_CONFIG');
  const removedPeer = validateHello(localIdentity({ highestNodeId: 4 }), hello({ knownDirectoryId: 'new' }), null);
  assertGolden('removed replica', removedPeer?.publicReason ?? '');
});

test('a node that is dialled under another node id suggests eraft node replace', () => {
  const rejection = validateHello(localIdentity({}), hello({ to: 4 }), null);
  assert.match(rejection?.publicReason ?? '', /eraft node replace 4 1\b/);
});
