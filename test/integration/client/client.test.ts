// Tests the client over real sockets: the handshake, connection errors, and nodes that violate the protocol.
//
// A client opens a connection with a hello frame, and the node responds with a welcome frame. A fake node passes each
// other frame to `intercept`, and handles it normally unless that returns true.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { getEventListeners, once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { LIMITS } from '../../../ts/base/limits.js';
import { Client } from '../../../ts/client/client.js';
import { encodeError, encodeWelcome, FEATURE } from '../../../ts/proto/connection-frames.js';
import { encodeFrame, FRAME, readFrameHeader } from '../../../ts/proto/frame.js';
import { CLUSTER_ID, FakeNode, welcomeFrom } from '../../support/client/fake-node.js';
import { GroupModel } from '../../support/client/model.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, maskNumbers } from '../../support/messages.js';
import { connect, startFakeNode, toClose } from './socket-helpers.js';

const assertGolden = goldenFile(import.meta.url);

test('a new client sends a hello and can then write, read and scan', async () => {
  const node = await startFakeNode();
  const client = await connect(node.address, { name: 'test 1.0', cluster: CLUSTER_ID });
  assert.equal(client.state, 'connected');
  assert.equal(client.clusterId, CLUSTER_ID);
  assert.deepEqual(node.hellos, [
    { versionMin: 2, versionMax: 2, features: FEATURE.bundles, cluster: CLUSTER_ID, client: 'test 1.0' },
  ]);
  const text = client.as('utf8', 'utf8');
  await Promise.all(Array.from({ length: 100 }, (_, i) => text.put(`k${i}`, `v${i}`)));
  assert.equal(await text.get('k42'), 'v42');
  const keys = [];
  for await (const entry of text.scan({ prefix: 'k1', pageBytes: 100 })) keys.push(entry.key);
  // k1, and k10 to k19.
  assert.equal(keys.length, 11);
  assert.equal((await client.status()).leader, 1);
});

test('a value of the maximum size can be written and read back', async () => {
  const client = await connect((await startFakeNode()).address);
  const value = new Uint8Array(1024 * 1024).map((_, i) => i * 7);
  await client.put('big', value);
  assert.deepEqual(await client.get('big'), value);
});

test('after a malformed response the client reconnects and the pending call completes', async () => {
  const garbage = [
    Buffer.alloc(3),
    Buffer.alloc(40, 0xff),
    Buffer.from(
      encodeFrame(FRAME.writeReply, /* group */ 1, /* requestId */ 1, /* deadlineMs */ 0, Buffer.alloc(9, 7)),
    ),
    'text',
  ];
  const node = await startFakeNode();
  const client = await connect(node.address, { timeoutMs: 20_000 });
  node.intercept = (frame, socket) => {
    const invalid = garbage.pop();
    if (invalid === undefined) return false;
    // The 25-byte frame is the write reply. Give it the request's id (at offset 8), so that the client parses its body.
    if (Buffer.isBuffer(invalid) && invalid.length === 25) invalid.writeUInt32LE(readFrameHeader(frame).request, 8);
    socket.send(invalid);
    return true;
  };
  await client.put('k', 'v');
  assert.equal(garbage.length, 0);
  // Each connection sends one hello.
  assert.ok(node.hellos.length >= 4);
});

test('an oversized frame closes the connection before it is read', async () => {
  const node = await startFakeNode();
  const client = await connect(node.address, { timeoutMs: 20_000 });
  let first = true;
  node.intercept = (_frame, socket) => {
    if (!first) return false;
    first = false;
    socket.send(Buffer.alloc(LIMITS.redisFrameBytesMax + 1));
    return true;
  };
  await client.put('k', 'v');
  assert.equal(node.hellos.length, 2);
});

test('connecting to a node with an unsupported protocol version fails with ERAFT_VERSION', async () => {
  const node = await startFakeNode();
  node.helloResponse = (id) => encodeWelcome({ ...welcomeFrom(id), version: 7 });
  await assert.rejects(connect(node.address), { code: 'ERAFT_VERSION' });
  node.helloResponse = () =>
    encodeError(new EraftError('ERAFT_VERSION', 'versions 2 to 3'), /* group */ 1, /* requestId */ 0);
  await assert.rejects(connect(node.address), { code: 'ERAFT_VERSION', message: 'versions 2 to 3' });
});

test('connecting to a node of another cluster fails with ERAFT_WRONG_CLUSTER', async () => {
  const node = await startFakeNode();
  await assert.rejects(connect(node.address, { cluster: 'f'.repeat(32) }), { code: 'ERAFT_WRONG_CLUSTER' });
});

test('a client that reconnects to a different cluster closes with ERAFT_WRONG_CLUSTER', async () => {
  const node = await startFakeNode();
  const client = await connect(node.address);
  await client.put('k', '1');
  node.helloResponse = (id) => encodeWelcome(welcomeFrom(id, 'e'.repeat(32)));
  node.dropConnections();
  await new Promise<void>((resolve) => client.once('state', () => resolve()));
  for (const value of ['2', '3']) {
    await assert.rejects(client.put('k', value), (error: EraftError) => {
      assert.deepEqual([error.code, error.outcome], ['ERAFT_WRONG_CLUSTER', 'not-applied']);
      assertGolden('the cluster was replaced', maskNumbers(error.message));
      return true;
    });
  }
  assert.equal(client.state, 'closed');
  assert.ok(node.hellos.slice(1).every((hello) => hello.cluster === CLUSTER_ID));
  await (await connect(node.address)).put('k', '4');
});

test('a write in flight when the cluster is replaced has an unknown outcome', async () => {
  const node = await startFakeNode();
  const client = await connect(node.address);
  await client.put('k', '1');
  node.intercept = (frame, socket) => {
    if (readFrameHeader(frame).kind !== FRAME.write) return false;
    node.helloResponse = (id) => encodeWelcome(welcomeFrom(id, 'e'.repeat(32)));
    socket.terminate();
    return true;
  };
  await assert.rejects(client.put('k', '2'), { code: 'ERAFT_OUTCOME_UNKNOWN', outcome: 'unknown' });
});

test('with one endpoint in another cluster and the rest down, a call times out and the error names that cluster', async () => {
  const [first, other] = [await startFakeNode(1), await startFakeNode(2)];
  const client = await connect([first.address, other.address]);
  for (const node of [first, other]) node.helloResponse = (id) => encodeWelcome(welcomeFrom(id, 'e'.repeat(32)));
  await other.close();
  first.dropConnections();
  await assert.rejects(client.put('k', '2', { timeoutMs: 1_000 }), (error: EraftError) => {
    assert.deepEqual([error.code, error.outcome], ['ERAFT_UNAVAILABLE', 'not-applied']);
    assertMentions(`${error.message} ${String(error.cause)}`, 'e'.repeat(32));
    return true;
  });
});

test('if no node is listening, the error names the address and the cause', async () => {
  const stoppedNode = await FakeNode.listen(1);
  const { address } = stoppedNode;
  await stoppedNode.close();
  await assert.rejects(connect(address, { timeoutMs: 2_200 }), (error: EraftError) => {
    assert.equal(error.code, 'ERAFT_UNAVAILABLE');
    assert.match(error.message, new RegExp(`${address}.*ECONNREFUSED`));
    return true;
  });
});

test('an endpoint that accepts connections but never responds times out, and the next one is tried', async () => {
  const silentServer = createServer((socket) => socket.on('error', () => undefined).resume()).listen(0, '127.0.0.1');
  await once(silentServer, 'listening');
  toClose.push({ close: () => new Promise((resolve) => silentServer.close(resolve)) });
  const { port } = silentServer.address() as { port: number };
  const node = await startFakeNode();
  await assert.rejects(connect(`127.0.0.1:${port}`, { timeoutMs: 150 }), { code: 'ERAFT_UNAVAILABLE' });
  const client = await connect(`127.0.0.1:${port},${node.address}`, { connectTimeoutMs: 50 });
  await client.put('k', 'v');
});

test('the client switches to another node when its node stops responding', async () => {
  // The in-memory data, which both fake nodes share.
  const model = new GroupModel();
  const [one, two] = [await startFakeNode(1, model), await startFakeNode(2, model)];
  // The client pings a node after `silenceMs` without traffic, and disconnects if the ping goes unanswered as long.
  const client = await connect([one.address, two.address], { silenceMs: 50, timeoutMs: 20_000 });
  const silent = one.sockets.size > 0 ? one : two;
  silent.intercept = () => true;
  for (const socket of silent.sockets) socket.pause(); // The node does not respond to pings either.
  await client.put('k', 'v');
  assert.equal(model.applied.length, 1);
});

test('connect() rejects invalid endpoints and options', async () => {
  for (const invalid of ['', 'host', 'host:0', 'host:70000', 'http://host:1', '::1:2460', 'a:1,,b:2']) {
    await assert.rejects(connect(invalid), { code: 'ERAFT_CONFIG' }, invalid);
  }
  await assert.rejects(connect([]), { code: 'ERAFT_CONFIG' });
  await assert.rejects(Client.connect(5 as never), TypeError);
  await assert.rejects(connect('a:1', { timeout: 5 } as never), { code: 'ERAFT_CONFIG', message: /timeoutMs/ });
  await assert.rejects(connect('a:1', { timeoutMs: 0 }), RangeError);
  await assert.rejects(connect('a:1', { cluster: 5 } as never), TypeError);
});

test('a client keeps the process alive only while a call is pending, and loads no native code', async () => {
  const node = await startFakeNode();
  const script = `
    import { Client } from ${JSON.stringify(new URL('../../../ts/client.js', import.meta.url).href)};
    const client = await Client.connect('${node.address}');
    client.put('k', 'v').then((w) => console.log('revision', w.revision));
    const native = process.report.getReport().sharedObjects.filter((f) => f.endsWith('.node'));
    console.log('native', native.length);
  `;
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  let stdout = '';
  child.stdout.on('data', (text) => {
    stdout += text;
  });
  const [code] = await once(child, 'close');
  assert.equal(code, 0);
  // Revision 1 went to the registration of the client's session.
  assert.equal(stdout, 'native 0\nrevision 2\n');
});

test('calls with the same signal share one abort listener, which is removed when they settle', async () => {
  const client = await connect((await startFakeNode()).address);
  const { signal } = new AbortController();
  const calls = Array.from({ length: 50 }, (_, i) => client.put(`k${i}`, 'v', { signal }));
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  await Promise.all(calls);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
  const abort = new AbortController();
  const reads = Array.from({ length: 20 }, () => client.get('k1', { signal: abort.signal }));
  abort.abort();
  for (const result of await Promise.allSettled(reads)) {
    assert.equal((result as PromiseRejectedResult).reason.code, 'ERAFT_ABORTED');
  }
});

test('an HTTP 403 response fails connect() immediately with the reason from the server', async () => {
  const reason = 'this server refuses the host name db.internal';
  const httpServer = createServer((socket) => {
    socket.on('error', () => undefined);
    socket.write(`HTTP/1.1 403 Forbidden\r\nContent-Length: ${reason.length}\r\n\r\n`);
    socket.once('data', () => socket.end(reason)); // The body arrives after the headers.
  });
  httpServer.listen(0, '127.0.0.1');
  await once(httpServer, 'listening');
  toClose.push({ close: async () => httpServer.close() });
  const address = `127.0.0.1:${(httpServer.address() as AddressInfo).port}`;
  const error = { code: 'ERAFT_CONFIG', message: `${address}: ${reason}` };
  await assert.rejects(Client.connect(address, { timeoutMs: 1_000_000 }), error);
});

test('if no endpoint is reachable, the error gives the cause for each one', async () => {
  const addresses = ['127.0.0.1:1', '127.0.0.1:2'];
  await assert.rejects(Client.connect(addresses, { timeoutMs: 500 }), ({ code, message }: EraftError) => {
    assert.equal(code, 'ERAFT_UNAVAILABLE');
    assertMentions(message, ...addresses);
    const reasons = message.split(/127\.0\.0\.1:\d/).filter((part) => part.includes('ECONNREFUSED'));
    assert.ok(reasons.length >= addresses.length, message);
    return true;
  });
});
