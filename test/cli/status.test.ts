// Tests the output of `eraft status`.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { mergeStatuses, formatStatus } from '../../ts/cli/commands/status.js';
import { EXIT } from '../../ts/cli/exit.js';
import { KvNode } from '../../ts/kv/replica.js';
import type { ClusterStatus, PeerStatus } from '../../ts/proto/status.js';
import { Server } from '../../ts/server/server.js';
import { eraft } from '../support/cli.js';
import { withFolder } from '../support/directories.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, firstLine } from '../support/messages.js';
import { freePort } from '../support/ports.js';

const assertGolden = goldenFile(import.meta.url);

function peer(id: number, more: Partial<PeerStatus> = {}): PeerStatus {
  return { id, address: `h${id}:1`, connected: true, uid: '0', ...more };
}

test('the table marks the leader and unreachable nodes, and lists warnings below', () => {
  const status: ClusterStatus = {
    clusterId: 'c',
    leader: 1,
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
        peers: [peer(2, { replicationState: 'snapshot', beyondRetention: true }), peer(3, { replicationState: 'probe', beyondRetention: true })],
      },
      {
        ...{ id: 2, address: 'h2:2', reachable: true, role: 'unknown', version: '1.2.9', featureLevelMax: 1 },
        ...{ problem: 'its folder was emptied', diskFull: true },
      },
      { id: 3, address: '', reachable: false, role: 'unreachable' },
    ],
  };
  assertGolden('table with remarks', formatStatus(status));
});

test('the node that still has the data is shown, even if most other nodes were wiped', () => {
  const away = (id: number) => ({ id, address: '', reachable: false, role: 'unreachable' }) as const;
  const emptied = (id: number) => ({ id, address: `h${id}:1`, reachable: true, role: 'unknown' }) as const;
  const survivor = { id: 3, address: 'h3:1', reachable: true, role: 'preCandidate' } as const;
  const blank: ClusterStatus = { clusterId: '', leader: null, nodes: [emptied(1), emptied(2), away(3)] };
  const whole: ClusterStatus = { clusterId: 'c', leader: null, nodes: [away(1), away(2), survivor] };
  const best = { clusterId: 'c', leader: null, nodes: [emptied(1), emptied(2), survivor] };
  assert.deepEqual(mergeStatuses([blank, whole, blank]), best);
  const other: ClusterStatus = { clusterId: 'd', leader: 1, nodes: [{ ...emptied(1), role: 'leader' }, away(3)] };
  assert.deepEqual(mergeStatuses([whole, other]), other);
});

test('status shows an uninitialized node while the cluster has not formed', { timeout: 60_000 }, () =>
  withFolder(async (dir) => {
    const server = await Server.listen();
    const [own, other] = [await freePort(), await freePort()];
    const peers = { 1: `127.0.0.1:${own}`, 2: `127.0.0.1:${other}` };
    const replica = await KvNode.open({ dir, id: 1, peers, clientAddress: server.address });
    try {
      server.serve(replica);
      const { code, stdout } = await eraft(['status', '--endpoints', server.address]);
      assert.equal(code, 0);
      assertGolden('heading of a cluster that has not formed', firstLine(stdout));
      assert.match(stdout, /1 +127\.0\.0\.1:\d+ +blank/);
    } finally {
      await server.close();
      await replica.close();
    }
  }),
);

test('an endpoint that closes every connection causes ERAFT_UNAVAILABLE', async () => {
  const closing = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  await once(closing, 'listening');
  const { port } = closing.address() as AddressInfo;
  try {
    const { code, stderr } = await eraft(['status', '--timeout', '1000', '--endpoints', `127.0.0.1:${port}`]);
    assert.equal(code, EXIT.failure);
    assertMentions(stderr, 'ERAFT_UNAVAILABLE', '--endpoints');
  } finally {
    closing.close();
  }
});
