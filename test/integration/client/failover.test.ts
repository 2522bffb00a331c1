// Tests which node the client connects to after connection failures and leader changes. Uses real sockets.
//
// Fake nodes that share a `GroupModel`, an in-memory model of one Raft group, act as one cluster. A node's `intercept`
// sees each request first, and returns true to keep it from the model. Nodes from `startFakeNode`, and those in
// `toClose`, are closed after each test.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { encodeError, encodeWelcome } from '../../../ts/proto/connection-frames.js';
import { FRAME, readFrameHeader } from '../../../ts/proto/frame.js';
import { FakeNode, welcomeFrom } from '../../support/client/fake-node.js';
import { GroupModel } from '../../support/client/model.js';
import { connect, startFakeNode, toClose } from './socket-helpers.js';

test('after a connection breaks, the client reconnects and each write is applied once', async () => {
  const node = await startFakeNode();
  const client = await connect(node.address);
  let writeCount = 0;
  node.intercept = (frame, socket) => {
    // Every third write breaks the connection, alternately before and after it is applied.
    if (readFrameHeader(frame).kind !== FRAME.write || ++writeCount % 3 !== 0) return false;
    if (writeCount % 2 === 0) node.model.handle(frame); // The write is applied, but its response is lost.
    socket.terminate();
    return true;
  };
  const values = [];
  for (let i = 0; i < 8; i++) values.push((await client.increment('n', 1, { timeoutMs: 20_000 })).value);
  assert.deepEqual(values, [1, 2, 3, 4, 5, 6, 7, 8]);
});

test('the client reconnects to a node that restarts on the same port', async () => {
  const model = new GroupModel();
  const first = await FakeNode.listen(1, model);
  const client = await connect(first.address, { timeoutMs: 20_000 });
  await client.put('k', '1');
  const states: string[] = [];
  client.on('state', (state) => states.push(state));
  const { port } = first;
  await first.close();
  await new Promise<void>((resolve) =>
    client.state === 'connecting' ? resolve() : client.once('state', () => resolve()),
  );
  const put = client.put('k', '2');
  toClose.push(await FakeNode.listen(1, model, port));
  await put;
  assert.deepEqual(states, ['connecting', 'connected']);
});

test('the next endpoint is tried when one refuses the connection', async () => {
  const stoppedNode = await FakeNode.listen(9);
  const { address } = stoppedNode;
  await stoppedNode.close();
  const node = await startFakeNode();
  for (let i = 0; i < 4; i++) {
    const client = await connect([address, node.address]);
    await client.put('k', String(i));
  }
});

test('when a connection breaks, the client immediately tries a different node first', async () => {
  const model = new GroupModel();
  const [one, two] = [await startFakeNode(1, model), await startFakeNode(2, model)];
  for (let i = 0; i < 4; i++) {
    const client = await connect([one.address, two.address]);
    const [current, other] = one.sockets.size > 0 ? [one, two] : [two, one];
    // A hello is the first frame of a connection, and a welcome is the normal response to it.
    current.helloResponse = () => assert.fail('the client reconnected to the node that dropped it');
    current.dropConnections();
    await client.put('k', String(i));
    assert.equal(other.sockets.size, 1);
    current.helloResponse = (id) => encodeWelcome(welcomeFrom(id));
    await client.close();
    await once([...other.sockets][0] ?? assert.fail(), 'close');
  }
});

test('when all configured endpoints are down, the client uses the endpoints that it discovered', async () => {
  const model = new GroupModel();
  const one = await FakeNode.listen(1, model);
  const two = await startFakeNode(2, model);
  const client = await connect(one.address, { timeoutMs: 20_000 });
  // The announcement also lists the addresses of all nodes.
  one.announceLeader({ id: 1, address: one.address }, `${one.address},${two.address}`);
  await client.put('a', '1');
  await one.close();
  await client.put('b', '2');
  assert.equal(two.receivedKinds.includes(FRAME.write), true);
});

test('the client moves to an announced leader and resends its pending requests there', async () => {
  const model = new GroupModel();
  const [one, two] = [await startFakeNode(1, model), await startFakeNode(2, model)];
  const client = await connect(one.address, { timeoutMs: 20_000 });
  await client.put('k', '1');
  one.intercept = () => true; // The node stops responding.
  const put = client.put('k', '2');
  const [socket] = one.sockets;
  assert.ok(socket);
  await once(socket, 'message'); // Waits until the write has arrived.
  one.announceLeader(two);
  // Revision 1 is the registration of the client's session, and 2 is the first put.
  assert.deepEqual(await put, { revision: 3 });
  assert.deepEqual(client.leader, { id: 2, address: two.address });
  assert.ok(two.receivedKinds.includes(FRAME.write));
});

test('the client moves to the leader named in ERAFT_NOT_LEADER', async () => {
  const model = new GroupModel();
  const [one, two] = [await startFakeNode(1, model), await startFakeNode(2, model)];
  const client = await connect(one.address, { timeoutMs: 20_000 });
  const leaders: unknown[] = [];
  client.on('leader', (leader) => leaders.push(leader));
  one.intercept = (frame, socket) => {
    const error = new EraftError('ERAFT_NOT_LEADER', 'ask 2', { leader: { id: 2, address: two.address } });
    socket.send(encodeError(error, /* group */ 1, readFrameHeader(frame).request));
    return true;
  };
  await client.put('k', '1');
  assert.deepEqual(leaders, [{ id: 2, address: two.address }]);
});

test('the client moves to another node when its node has no leader', async () => {
  const model = new GroupModel();
  const nodes = [await startFakeNode(1, model), await startFakeNode(2, model)];
  const client = await connect(
    nodes.map(({ address }) => address),
    { timeoutMs: 20_000 },
  );
  // The node that the client is connected to plays the partitioned one.
  const [partitioned, healthy] = nodes.sort((a, b) => b.sockets.size - a.sockets.size);
  assert.ok(partitioned && healthy);
  // The node holds writes while it waits for a leader.
  partitioned.intercept = (frame) => readFrameHeader(frame).kind === FRAME.write;
  // Id 0 means that there is no leader.
  partitioned.announceLeader({ id: 0, address: '' });
  await client.put('k', 'v');
  assert.equal(healthy.sockets.size, 1);
});

test('if the announced leader is unreachable, the client keeps using its current node', async () => {
  const stoppedNode = await FakeNode.listen(2);
  const node = await startFakeNode();
  const client = await connect(node.address);
  node.announceLeader(stoppedNode);
  await stoppedNode.close();
  for (let i = 0; i < 5; i++) await client.put('k', String(i));
  assert.equal(client.state, 'connected');
});

test('a leader that is announced while the previous one is being dialled is connected to afterwards', async () => {
  const model = new GroupModel();
  const [one, three] = [await startFakeNode(1, model), await startFakeNode(3, model)];
  // Leader 2 accepts the connection but never responds. Leader 3 is announced while the client waits for it.
  const silentServer = createServer().listen(0, '127.0.0.1');
  await once(silentServer, 'listening');
  const client = await connect(one.address, { connectTimeoutMs: 200 });
  one.announceLeader({ id: 2, address: `127.0.0.1:${(silentServer.address() as AddressInfo).port}` });
  await once(silentServer, 'connection');
  one.announceLeader(three);
  while (three.sockets.size === 0) await client.put('k', 'v');
  silentServer.close();
});
