// Tests `KvNode`, one complete node of the key-value store, with the real clock, threads, files and sockets.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { toJoinResult } from '../../../ts/embed/join.js';
import { type JoinRequest, type JoinResult, KvNode, type KvNodeOptions } from '../../../ts/kv/kv-node.js';
import { eventually } from '../../support/eventually.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors, maskNumbers } from '../../support/messages.js';
import { freePort } from '../../support/ports.js';
import {
  type DecodedResponse,
  decodeResponse,
  errorCodeOrKind,
  membersFrame,
  putFrame,
  readFrame,
} from '../../support/simulated/frames.js';

const assertGolden = goldenFile(import.meta.url);
/** `goldenError(label, code)` checks an error's code, and compares its message with a section of the golden file. */
const goldenError = goldenErrors(assertGolden);

const MiB = 1024 * 1024;
/** Small sizes for the WAL's segment files, its in-memory tail, and RocksDB's cache and memtables. */
const storage = { segmentBytes: 16 * MiB, tailBytes: 4 * MiB, cacheBytes: 8 * MiB, memtableBytes: 8 * MiB };

async function withTempDir(run: (dir: string) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'eraft-replica-'));
  try {
    await run(dir);
  } finally {
    await rm(dir, { recursive: true, force: true });
  }
}

function withResolvers(): { promise: Promise<string>; resolve: (value: string) => void } {
  let resolve = (_: string): void => undefined;
  const promise = new Promise<string>((done) => {
    resolve = done;
  });
  return { promise, resolve };
}

function sendRequest(node: KvNode, frame: Uint8Array): Promise<DecodedResponse> {
  return new Promise((resolve) => {
    node.service.handle(frame, {
      alive: true,
      reply: (reply) => {
        const response = decodeResponse(reply);
        // Skip frames that are not responses, such as leader announcements.
        if (response.kind !== 'other') resolve(response);
      },
    });
  });
}

test('a standalone store becomes leader, responds to pending requests on close, and keeps its writes after a reopen', () =>
  withTempDir(async (dir) => {
    const first = await KvNode.open({ dir, storage });
    const roles: string[] = [];
    first.events.on('state', (role) => roles.push(role));
    await first.ready();
    const writes = Array.from({ length: 200 }, (_, i) =>
      sendRequest(first, putFrame([{ key: `k${i}`, value: `v${i}` }])),
    );
    for (const response of await Promise.all(writes)) assert.equal(errorCodeOrKind(response), 'written');
    assert.deepEqual(
      first.service.cachedReads.tryRead(Buffer.from('k7'), /* isLinearizable */ false),
      new Uint8Array(Buffer.from('v7')),
    );
    assert.equal(first.service.cachedReads.tryRead(Buffer.from('nothing'), /* isLinearizable */ false), undefined);
    const pending = sendRequest(first, putFrame([{ key: 'late', value: '1' }]));
    const closing = first.close();
    assert.match(errorCodeOrKind(await pending), /ERAFT_CLOSED|written/);
    await Promise.all([closing, first.close()]);
    assert.equal(errorCodeOrKind(await sendRequest(first, readFrame(['k1']))), 'ERAFT_CLOSED');
    assert.equal(first.service.status().reachable, true);
    first.metrics(); // Must not throw after close().

    await using reopened = await KvNode.open({ dir, storage });
    assert.equal(reopened.clusterId, first.clusterId);
    await reopened.ready();
    const response = await sendRequest(reopened, readFrame(['k0', 'k199', 'nothing']));
    assert.deepEqual(response.kind === 'values' && response.values, ['v0', 'v199', undefined]);
    // `roles` is empty if the node became leader before the listener was registered.
    assert.ok(roles.length === 0 || roles.includes('leader'));
  }));

test('a node with keepAlive: false keeps the process alive while a ready() call is pending', () =>
  withTempDir(async (dir) => {
    const node = await KvNode.open({
      dir,
      id: 1,
      peers: { 1: '127.0.0.1:0', 2: '127.0.0.1:1' },
      storage,
      keepAlive: false,
    });
    // Node 2 is not running, so this times out after 200 ms. Only the pending call keeps the process from exiting
    // first.
    await assert.rejects(node.ready(200), { code: 'ERAFT_UNAVAILABLE' });
    await node.close();
  }));

test('opening a data directory fails if it is in use, or with a different node id or cluster', () =>
  withTempDir(async (dir) => {
    const peers = { 1: '127.0.0.1:0', 2: '127.0.0.1:1' };
    const options: KvNodeOptions = { dir, id: 1, peers, storage };
    const node = await KvNode.open(options);
    await assert.rejects(KvNode.open(options), { code: 'ERAFT_DATA_LOCKED' });
    await node.close();
    await assert.rejects(KvNode.open({ ...options, id: 2 }), { code: 'ERAFT_DATA_MISMATCH' });
    await assert.rejects(KvNode.open({ ...options, clusterName: 'other' }), { code: 'ERAFT_DATA_MISMATCH' });
    // Without its peers the node would lead as a standalone store, and the writes that it accepted would be lost when
    // it rejoined.
    await assert.rejects(
      KvNode.open({ dir, storage }),
      goldenError('opened without its peers', 'ERAFT_DATA_MISMATCH', { mask: maskNumbers }),
    );
    // A changed peer address is allowed.
    await (await KvNode.open({ ...options, peers: { 1: '127.0.0.1:0', 2: '127.0.0.1:2' } })).close();
  }));

test('invalid options fail with ERAFT_CONFIG before the data directory is accessed', async () => {
  const invalidOptions: KvNodeOptions[] = [
    { dir: '/nowhere', id: 0 },
    { dir: '/nowhere', id: 1.5 },
    { dir: '/nowhere', id: 3, peers: { 1: 'a:1', 2: 'b:2' } },
    { dir: '/nowhere', id: 1, peers: { 1: 'a', 2: 'b:2' } },
    { dir: '/nowhere', id: 1, peers: { 1: 'a:1', 2: 'b:99999' } },
    // Other nodes cannot connect to a wildcard address.
    { dir: '/nowhere', peerListen: '0.0.0.0:2470' },
    // The default election timeout of 1 s must be at least five heartbeat intervals.
    { dir: '/nowhere', heartbeatIntervalMs: 500 },
    { dir: '/nowhere', limits: { readFramesMax: 0 } },
  ];
  for (const options of invalidOptions) {
    await assert.rejects(
      KvNode.open(options),
      (error) => EraftError.is(error) && error.code === 'ERAFT_CONFIG',
      JSON.stringify(options),
    );
  }
});

test('a joined node whose disk is wiped does not bootstrap its own cluster', () =>
  withTempDir(async (dir) => {
    const [firstAddress, secondAddress] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
    await using first = await KvNode.open({ dir: join(dir, '1'), peerListen: firstAddress, storage });
    await first.ready();
    const options = { dir: join(dir, '2'), peerListen: secondAddress, storage };
    const requestJoin = async (joinRequest: JoinRequest): Promise<JoinResult> => {
      const response = await sendRequest(first, membersFrame({ type: 'join', ...joinRequest }, 10_000));
      assert.ok(response.kind === 'members', errorCodeOrKind(response));
      return toJoinResult(response.members, joinRequest);
    };
    await (await KvNode.open({ ...options, join: requestJoin })).close();
    await rm(options.dir, { recursive: true });
    // The first node contacts the wiped node, and still has its old data directory on record. `refused` resolves when
    // the wiped node logs this mismatch.
    const { promise: refused, resolve } = withResolvers();
    let reason = '';
    const log = (text: string, fields?: Readonly<Record<string, unknown>>): void => {
      if (fields?.event !== 'identity-mismatch') return;
      reason ||= text;
      resolve('refused');
    };
    await using reopened = await KvNode.open({
      ...options,
      logger: { debug: log, info: log, warn: log, error: log },
    });
    const readyOutcome = reopened.ready().then(
      () => 'ready', // Reached only if no peer rejects the node.
      () => 'closed',
    );
    assert.equal(await Promise.race([refused, readyOutcome]), 'refused');
    assertGolden('called by a member that knows the old data directory', reason);
    await reopened.close();
    assert.equal(await readyOutcome, 'closed', 'close() must reject a pending ready() call');
  }));

test('when the peer port is in use, open fails with ERAFT_PORT_IN_USE and releases the data directory', () =>
  withTempDir(async (dir) => {
    const occupyingServer = createServer().listen(0, '127.0.0.1');
    await once(occupyingServer, 'listening');
    const { port } = occupyingServer.address() as { port: number };
    const peers = { 1: `127.0.0.1:${port}`, 2: '127.0.0.1:1' };
    const options: KvNodeOptions = { dir, id: 1, peers, storage };
    await assert.rejects(KvNode.open(options), { code: 'ERAFT_PORT_IN_USE' });
    occupyingServer.close();
    await once(occupyingServer, 'close');
    await (await KvNode.open(options)).close();
  }));

test('three nodes over TCP all accept reads and writes, and a closing leader transfers leadership first', () =>
  withTempDir(async (dir) => {
    const ports = await Promise.all([1, 2, 3].map(freePort));
    const peers = Object.fromEntries(ports.map((port, i) => [i + 1, `127.0.0.1:${port}`]));
    const open = (id: number): Promise<KvNode> =>
      KvNode.open({
        dir: join(dir, `${id}`),
        id,
        peers,
        storage,
        clientAddress: `client-${id}`,
      });
    const nodes = await Promise.all([1, 2, 3].map(open));
    await Promise.all(nodes.map((node) => node.ready()));
    const writes = Array.from({ length: 300 }, (_, i) => {
      const node = nodes[i % 3];
      return node === undefined ? null : sendRequest(node, putFrame([{ key: `k${i}`, value: `v${i}` }]));
    });
    for (const response of await Promise.all(writes)) assert.equal(response && errorCodeOrKind(response), 'written');
    for (const node of nodes) {
      const response = await sendRequest(node, readFrame(['k0', 'k299']));
      assert.deepEqual(response.kind === 'values' && response.values, ['v0', 'v299']);
    }
    await eventually(async () => {
      const status = await nodes[0]?.service.clusterStatus();
      assert.deepEqual(
        status?.nodes.map((nodeStatus) => nodeStatus.reachable),
        [true, true, true],
      );
    });
    const leader = nodes.find((node) => node.service.status().role === 'leader');
    await leader?.close();
    const remaining = nodes.filter((node) => node !== leader);
    const [survivor] = remaining;
    assert.ok(survivor !== undefined);
    assert.ok(
      remaining.some((node) => node.service.status().role === 'leader'),
      'leadership must be transferred before close() returns',
    );
    assert.equal(errorCodeOrKind(await sendRequest(survivor, putFrame([{ key: 'after', value: '1' }]))), 'written');
    await Promise.all(remaining.map((node) => node.close()));
  }));
