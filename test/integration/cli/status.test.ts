// Tests the output of `eraft status`, which merges the cluster statuses that several nodes report.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { describeOutage, formatStatus } from '../../../ts/cli/commands/status.js';
import { EXIT } from '../../../ts/cli/exit.js';
import { mergeStatuses } from '../../../ts/cli/probe.js';
import { KvNode } from '../../../ts/kv/kv-node.js';
import type { ClusterStatus, PeerStatus } from '../../../ts/proto/status.js';
import { Server } from '../../../ts/server/server.js';
import { eraft } from '../../support/cli.js';
import { withTempDir } from '../../support/directories.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, firstLine } from '../../support/messages.js';
import { freePort } from '../../support/ports.js';

/** Compares a text with the one stored under the same label in this test's golden file. */
const assertGolden = goldenFile(import.meta.url);

function peer(id: number, overrides: Partial<PeerStatus> = {}): PeerStatus {
  return { id, address: `h${id}:1`, connected: true, directoryId: '0', ...overrides };
}

test('the table marks the leader and unreachable nodes, and lists warnings below', () => {
  const status: ClusterStatus = {
    clusterId: 'c',
    leader: 1,
    // The version of replicated behaviour that the cluster uses. `featureLevelMax` is the highest that a node supports.
    featureLevel: 1,
    nodes: [
      {
        id: 1,
        address: 'h1:2',
        reachable: true,
        role: 'leader',
        version: '1.3.0',
        featureLevelMax: 2,
        term: 7,
        logBytes: 3 * 1024 ** 2,
        peers: [
          // `beyondRetention` means that the leader no longer keeps the log entries that the peer needs.
          peer(2, { replicationState: 'snapshot', beyondRetention: true }),
          peer(3, { replicationState: 'probe', beyondRetention: true }),
        ],
      },
      {
        ...{ id: 2, address: 'h2:2', reachable: true, role: 'identityMismatch', version: '1.2.9', featureLevelMax: 1 },
        ...{ problem: 'its data directory was emptied', diskFull: true },
      },
      { id: 3, address: undefined, reachable: false, role: 'unreachable' },
    ],
  };
  assertGolden('table with warnings', formatStatus(status));
});

test('the node that still has the data is shown, even if most other nodes were wiped', () => {
  const unreachable = (id: number) => ({ id, address: undefined, reachable: false, role: 'unreachable' }) as const;
  const wiped = (id: number) => ({ id, address: `h${id}:1`, reachable: true, role: 'identityMismatch' }) as const;
  const survivor = { id: 3, address: 'h3:1', reachable: true, role: 'preCandidate' } as const;
  const wipedNodeView: ClusterStatus = { clusterId: null, leader: null, nodes: [wiped(1), wiped(2), unreachable(3)] };
  const survivorView: ClusterStatus = {
    clusterId: 'c',
    leader: null,
    nodes: [unreachable(1), unreachable(2), survivor],
  };
  const expectedMerge = { clusterId: 'c', leader: null, nodes: [wiped(1), wiped(2), survivor] };
  assert.deepEqual(mergeStatuses([wipedNodeView, survivorView, wipedNodeView]), expectedMerge);
  // A status with a leader is preferred, and a status from a different cluster is not merged into it.
  const otherCluster: ClusterStatus = {
    clusterId: 'd',
    leader: 1,
    nodes: [{ ...wiped(1), role: 'leader' }, unreachable(3)],
  };
  assert.deepEqual(mergeStatuses([survivorView, otherCluster]), otherCluster);
});

test('status shows an uninitialized node while the cluster has not formed', { timeout: 60_000 }, () =>
  withTempDir(async (dir) => {
    const server = await Server.listen();
    const [ownPort, absentPeerPort] = [await freePort(), await freePort()];
    const peers = { 1: `127.0.0.1:${ownPort}`, 2: `127.0.0.1:${absentPeerPort}` };
    const node = await KvNode.open({ dir, id: 1, peers, clientAddress: server.address });
    try {
      server.serve(node);
      const { code, stdout } = await eraft(['status', '--endpoints', server.address]);
      assert.equal(code, EXIT.failure);
      assertGolden('heading of a cluster that has not formed', firstLine(stdout));
      assert.match(stdout, /1 +127\.0\.0\.1:\d+ +uninitialized/);
    } finally {
      await server.close();
      await node.close();
    }
  }),
);

test('an endpoint that closes every connection causes ERAFT_UNAVAILABLE', async () => {
  const closingServer = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  await once(closingServer, 'listening');
  const { port } = closingServer.address() as AddressInfo;
  try {
    const { code, stderr } = await eraft(['status', '--timeout-ms', '1000', '--endpoints', `127.0.0.1:${port}`]);
    assert.equal(code, EXIT.failure);
    assertMentions(stderr, 'ERAFT_UNAVAILABLE', '--endpoints');
  } finally {
    closingServer.close();
  }
});

test('the shard table is omitted if the node that answered was removed', () => {
  const status: ClusterStatus = {
    clusterId: 'c',
    leader: null,
    nodes: [
      { id: 1, address: 'h1:1', reachable: true, role: 'follower' },
      { id: 2, address: 'h2:1', reachable: true, role: 'removed' },
    ],
    shardCount: 1,
    shards: [{ id: 2, start: 'apples', end: null, nodes: [1], learners: [], leader: 1, bytes: 0 }],
  };
  assert.match(formatStatus({ ...status, answeredBy: 1 }), /apples/);
  assert.doesNotMatch(formatStatus({ ...status, answeredBy: 2 }), /apples/);
});

test('a shard without a quorum or a leader is an outage, but a lost minority is not', () => {
  const outage = (nodes: number[], leader: number | null) =>
    describeOutage({
      clusterId: 'c',
      leader: 1,
      nodes: [
        { id: 1, address: 'h1:1', reachable: true, role: 'leader' },
        { id: 2, address: 'h2:1', reachable: true, role: 'follower' },
        { id: 3, address: 'h3:1', reachable: false, role: 'unreachable' },
      ],
      shards: [{ id: 7, start: '', end: null, nodes, learners: [], leader, bytes: 0 }],
    });
  assert.equal(outage([1, 2, 3], 2), undefined);
  for (const text of [outage([1, 2, 3], null), outage([1, 2, 3], 3), outage([2, 3], 2)]) assertMentions(text ?? '', 7);
});
