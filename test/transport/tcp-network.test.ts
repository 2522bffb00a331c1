// Tests the TCP network between peers over real sockets: delivery, handshake rejections, invalid input and
// reconnection.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { test } from 'node:test';
import { encodeForward, encodeRaftFrame, PEER_FRAME } from '../../ts/proto/peer-frames.js';
import { encodePeerHello, encodePeerRefusal } from '../../ts/proto/peer-hello.js';
import type { PeerError } from '../../ts/transport/trouble.js';
import { closeAll, dial, impostor, meet, NotingHost, place, uidOf, wire } from './harness.js';

const forward = (request: number, tail: string): Uint8Array =>
  encodeForward(PEER_FRAME.forwardRequest, { request, deadlineMs: 1 }, Buffer.from(tail));

test('two nodes connect, exchange hellos, and deliver frames in order in both directions', async () => {
  const [a, b] = [place(1), place(2)];
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  for (let i = 0; i < 100; i++) assert.ok(a.network.send(2, forward(i, `tail ${i}`), [Buffer.from(`tail ${i}`)]));
  assert.ok(b.network.send(1, forward(0, ''), []));
  a.network.flush();
  b.network.flush();
  await b.host.until((n) => n.what === 'frame' && (n.value as { tail: string }).tail === 'tail 99');
  await a.host.until((n) => n.what === 'frame');
  const tails = b.host.notes.flatMap((n) => (n.what === 'frame' ? [(n.value as { tail: string }).tail] : []));
  assert.deepEqual(
    tails.filter((t) => t !== ''),
    Array.from({ length: 100 }, (_, i) => `tail ${i}`),
  );
  const theirs = a.host.notes.find((n) => n.what === 'hello');
  assert.equal((theirs as { value: { clientAddress: string } }).value.clientAddress, 'client-2');
  await closeAll(a, b);
});

test('the send callback runs once, when the frame has been written or when it is dropped', async () => {
  const [a, b] = [place(1), place(2)];
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  await new Promise<void>((left) => {
    assert.ok(a.network.send(2, forward(0, 'onetwo'), [Buffer.from('one'), Buffer.from('two')], left));
    a.network.flush();
  });
  const twice = Buffer.from('twice');
  let told = 0;
  assert.ok(a.network.send(2, forward(2, 'twicetwice'), [twice, twice], () => told++));
  a.network.flush();
  await new Promise<void>((left) => {
    assert.ok(a.network.send(2, forward(3, 'after'), [Buffer.from('after')], left));
    a.network.flush();
  });
  assert.equal(told, 1);
  await new Promise<void>((never) => {
    assert.ok(a.network.send(2, forward(1, 'three'), [Buffer.from('three')], never));
    a.network.disconnect(2);
  });
  await closeAll(a, b);
});

test('frames of every size up to the limit arrive intact', async () => {
  const [a, b] = [place(1, undefined, 1 << 26), place(2)];
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  const sizes = [0, 1, 100, 65_519, 65_520, 262_144, 300_000, 1_500_000, 15_000_000, 10];
  for (const size of sizes) {
    const tail = Buffer.alloc(size, 'x');
    assert.ok(a.network.send(2, encodeForward(PEER_FRAME.forwardRequest, { request: 1, deadlineMs: 1 }, tail), [tail]));
    a.network.flush();
  }
  await b.host.until((n) => n.what === 'frame' && (n.value as { tail: string }).tail.length === 10);
  const got = b.host.notes.flatMap((n) => {
    if (n.what !== 'frame') return [];
    const { kind, tail } = n.value as { kind: number; tail: string };
    return kind === PEER_FRAME.forwardRequest ? [tail.length] : [];
  });
  assert.deepEqual(got, sizes);
  await closeAll(a, b);
});

const refusals: readonly [name: string, host: NotingHost, code: string][] = [
  ['a different bootstrap id', new NotingHost(2, { bootstrapId: 'd'.repeat(32), cluster: '' }), 'ERAFT_WRONG_CLUSTER'],
  ['a different cluster id', new NotingHost(2, { cluster: 'd'.repeat(32) }), 'ERAFT_WRONG_CLUSTER'],
  ['a version that does not support the feature level', new NotingHost(2, { levelMax: 0 }), 'ERAFT_VERSION'],
  ['a different node id than the one that was dialled', new NotingHost(3), 'ERAFT_CONFIG'],
  ['the id of the local node', new NotingHost(1, { uid: uidOf(9) }), 'ERAFT_CONFIG'],
  ['the id and uid of the local node', new NotingHost(1), 'ERAFT_CONFIG'],
  ['a uid that differs from the recorded one', new NotingHost(2, { uid: uidOf(9) }), 'ERAFT_REPLICA_UNKNOWN'],
  ['a different uid on record for the local node', new NotingHost(2, { knownUid: uidOf(9) }), 'ERAFT_REPLICA_UNKNOWN'],
];
for (const [name, host, code] of refusals) {
  test(`a hello with ${name} is rejected, and the error is not reported repeatedly`, async () => {
    const [a, b] = [place(1), place(2, host)];
    a.host.members.set(2, uidOf(2));
    await a.network.start(a.host);
    await b.network.start(b.host);
    a.network.setAddress(2, `127.0.0.1:${b.network.port}`);
    b.network.setAddress(1, `127.0.0.1:${a.network.port}`);
    await a.host.trouble(code);
    if (host.own.node === 2) await b.host.trouble(code);
    a.network.disconnect(2); // Forces another attempt. The same rejection must not be reported again.
    const told = a.host.notes.filter((n) => n.what === 'peerError' && (n.value as PeerError | null)?.code === code).length;
    assert.ok(told <= 2, `the error was reported ${told} times`);
    assert.ok(!a.network.connected(2) && !b.network.connected(1));
    assert.ok(!a.host.notes.some((n) => n.what === 'hello' && n.id === 2));
    await closeAll(a, b);
  });
}

const hello = (over: object = {}): Uint8Array => encodePeerHello({ ...new NotingHost(2).hello(1), ...over });

function patched(frame: Uint8Array, at: number, value: number): Uint8Array {
  const copy = wire(frame);
  copy[at] = value;
  return copy;
}

const rubbish: readonly [name: string, bytes: Uint8Array][] = [
  ['text', Buffer.from('GET / HTTP/1.1\r\nHost: localhost\r\n\r\n')],
  ['an unsupported frame version', patched(hello(), 13, 2)],
  ['an unknown frame kind', patched(hello(), 12, 77)],
  ['a frame that fails its checksum', patched(hello(), 40, 0xaa)],
  ['a header longer than the frame', patched(hello(), 7, 0x7f)],
  ['a frame of 2 GiB', patched(hello(), 3, 0x7f)],
  ['a Raft frame before the hello', wire(encodeRaftFrame([]))],
  ['a Raft frame in the wrong direction', wire(hello(), encodeRaftFrame([]))],
  ['a second hello', wire(hello(), hello())],
  ['a rejection before the hello', wire(refusalOfUs())],
];
for (const [name, bytes] of rubbish) {
  test(`invalid input on an incoming connection closes only that connection: ${name}`, async () => {
    const [a, b] = [place(1), place(2)];
    await meet(a, b);
    await Promise.all([a.host.connected(2), b.host.connected(1)]);
    const socket = await dial(a.network);
    socket.resume();
    socket.write(bytes);
    await once(socket, 'close');
    assert.ok(!a.host.notes.some((n) => n.what === 'peerError' && (n.value as PeerError | null)?.source === 'them'));
    await closeAll(a, b);
  });
}

function refusalOfUs(): Uint8Array {
  return encodePeerRefusal({ code: 'ERAFT_REPLICA_UNKNOWN', subjectNode: 1, reason: 'forged' });
}

test('invalid frames from a dialled peer are counted and logged once, and the node reconnects', async () => {
  const a = place(1);
  const answer = (socket: Socket, kind: 'garbage' | 'truncated'): void => {
    socket.on('data', () => {
      const frames = wire(hello(), encodeRaftFrame([]));
      if (kind === 'garbage') socket.write(Buffer.concat([wire(hello()), Buffer.alloc(64, 0xee)]));
      else socket.end(frames.subarray(0, frames.length - 3));
    });
  };
  let connections = 0;
  const { server, address } = await impostor((socket) => answer(socket, connections++ === 0 ? 'truncated' : 'garbage'));
  await a.network.start(a.host);
  a.network.setAddress(2, address);
  while (connections < 4) await once(server, 'connection');
  const counters = a.network.counters().find((c) => c.id === 2);
  assert.ok((counters?.invalidFrames ?? 0) >= 1);
  assert.equal(a.logger.events.filter((event) => event === 'invalid-frame').length, 1);
  await closeAll(a);
  server.close();
});

test('a missing or duplicated frame closes the connection', async () => {
  const [one, two] = [encodeRaftFrame([]), encodeRaftFrame([])];
  const all = wire(hello(), one, two);
  const [atOne, atTwo] = [all.length - one.length - two.length, all.length - two.length];
  const lost = Buffer.concat([all.subarray(0, atOne), all.subarray(atTwo)]);
  const twice = Buffer.concat([all.subarray(0, atTwo), all.subarray(atOne)]);
  for (const bytes of [lost, twice]) {
    const a = place(1);
    const { server, address } = await impostor((socket) => socket.once('data', () => socket.write(bytes)));
    await a.network.start(a.host);
    a.network.setAddress(2, address);
    while ((a.network.counters().find((c) => c.id === 2)?.invalidFrames ?? 0) === 0) await once(server, 'connection');
    await closeAll(a);
    server.close();
  }
});

test('if a peer stops reading, its queue stays within the limit and further frames are dropped', async () => {
  const bound = 1 << 20;
  const [a, b] = [place(1, undefined, bound), place(2)];
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  const stuck = await dial(a.network); // A second connection as node 2, which never reads.
  stuck.pause();
  stuck.write(wire(hello()));
  await a.host.until(
    (n) => n.what === 'hello' && a.host.notes.filter((m) => m.what === 'hello' && m.id === 2).length >= 3,
  );
  const tail = Buffer.alloc(100_000);
  let taken = 0;
  let most = 0;
  for (let i = 0; i < 2_000; i++) {
    if (a.network.send(2, encodeForward(PEER_FRAME.forwardRequest, { request: i, deadlineMs: 1 }, tail), [tail])) taken++;
    a.network.flush();
    most = Math.max(most, a.network.counters().find((c) => c.id === 2)?.queuedBytes ?? 0);
    if (i % 100 === 0) await new Promise((done) => setImmediate(done));
  }
  assert.ok(most <= bound + tail.length + 64, `${most} bytes were queued`);
  assert.ok(taken < 2_000 && (a.network.counters().find((c) => c.id === 2)?.dropped ?? 0) > 0);
  stuck.destroy();
  await closeAll(a, b);
});

test('frames for a disconnected or unknown peer are dropped instead of queued', async () => {
  const a = place(1);
  await a.network.start(a.host);
  for (let i = 0; i < 1_000; i++) assert.equal(a.network.send(2, forward(i, ''), []), false);
  assert.equal(a.network.send(77, forward(1, ''), []), false);
  assert.equal(a.network.counters().find((c) => c.id === 2)?.dropped, 1_000);
  await closeAll(a);
});

test('a peer that stops and restarts is reconnected', async () => {
  const [a, b] = [place(1), place(2)];
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  await b.network.close();
  await a.host.until((n) => n.what === 'connected' && n.value === false);
  const again = place(2);
  await again.network.start(again.host);
  again.network.setAddress(1, `127.0.0.1:${a.network.port}`);
  a.network.setAddress(2, `127.0.0.1:${again.network.port}`);
  await again.host.connected(1);
  assert.ok(again.network.connected(1));
  await closeAll(a, again);
});

test('a connection without traffic is closed and reopened', async () => {
  const a = place(1);
  let connections = 0;
  const { server, address } = await impostor((socket) => {
    connections++;
    socket.once('data', () => socket.write(wire(hello())));
  });
  await a.network.start(a.host);
  a.network.setAddress(2, address);
  while (connections < 3) await once(server, 'connection');
  await closeAll(a);
  server.close();
});

test('starting on a port that is in use fails with ERAFT_PORT_IN_USE', async () => {
  const a = place(1);
  await a.network.start(a.host);
  const { TcpNetwork } = await import('../../ts/transport/tcp-network.js');
  const { systemClock } = await import('../../ts/base/clock.js');
  const b = new TcpNetwork({
    id: 2,
    listen: `127.0.0.1:${a.network.port}`,
    peers: new Map(),
    clock: systemClock({ keepAlive: false }),
    random: () => 0,
    logger: a.logger,
    queueBytesMax: 1,
    keepAlive: false,
  });
  await assert.rejects(b.start(new NotingHost(2)), { code: 'ERAFT_PORT_IN_USE' });
  await closeAll(a);
});
