// Tests the peer handshake: a rejection must name the right node as the cause.
//
// In a hello, `knownDirectoryId` is the directory id that the sender has on record for the receiver.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toBuildInfo } from '../../../ts/base/feature-level.js';
import { BUILD } from '../../../ts/base/version.js';
import type { PeerHello } from '../../../ts/proto/peer-hello.js';
import { type LocalIdentity, validateHello } from '../../../ts/transport/handshake.js';
import { goldenFile } from '../../support/golden.js';

// Compares a text with a named section of handshake.golden.
const assertGolden = goldenFile(import.meta.url);

/** The first feature level, which every node supports. */
const FEATURE_LEVEL = BUILD.levels[0];

/** Returns node 1, with the directory id 'new'. By default it knows no other member, as after its data was wiped. */
function localIdentity(overrides: Partial<LocalIdentity>): LocalIdentity {
  const memberDirectoryId = (id: number) => (id === 1 ? 'new' : undefined);
  return {
    bootstrapId: 'f',
    clusterId: undefined,
    nodeId: 1,
    directoryId: 'new',
    highestNodeId: 1,
    level: FEATURE_LEVEL,
    memberDirectoryId,
    ...overrides,
  };
}

/** Returns a hello from node 2 to node 1. */
function hello(overrides: Partial<PeerHello>): PeerHello {
  const defaults = { bootstrapId: 'f', cluster: 'c', node: 2, directoryId: 'two', to: 1, knownDirectoryId: null };
  return { ...toBuildInfo(BUILD), ...defaults, ...overrides } as PeerHello;
}

test('a node whose data was wiped reports its own identity mismatch, not that its peers were removed', () => {
  // `subjectNode` is the node with the unexpected directory, and `publicReason` is the text sent to the peer.
  const rejection = validateHello(localIdentity({}), hello({ knownDirectoryId: 'old' }), /* dialledId */ null);
  assert.deepEqual([rejection?.code, rejection?.subjectNode], ['ERAFT_IDENTITY_MISMATCH', 1]);
  assertGolden('emptied replica', rejection?.publicReason ?? '');
});

test('a peer that claims the id of this node is rejected as a configuration error', () => {
  const duplicateId = validateHello(
    localIdentity({}),
    hello({ knownDirectoryId: 'new', node: 1, directoryId: 'other' }),
    /* dialledId */ null,
  );
  assert.equal(duplicateId?.code, 'ERAFT_CONFIG');
});

test('a peer that is no longer a member is told so', () => {
  // Node ids up to 4 have been assigned, and node 2 is not a member, so it must have been removed.
  const removedPeer = validateHello(
    localIdentity({ highestNodeId: 4 }),
    hello({ knownDirectoryId: 'new' }),
    /* dialledId */ null,
  );
  assertGolden('removed replica', removedPeer?.publicReason ?? '');
});

test('a node that is dialled under another node id suggests eraft node replace', () => {
  const rejection = validateHello(localIdentity({}), hello({ to: 4 }), /* dialledId */ null);
  assert.match(rejection?.publicReason ?? '', /eraft node replace 4 1\b/);
});
