// Tests incoming connections that cannot be trusted: unauthenticated clients, and a second process with the id of a
// peer.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { test } from 'node:test';
import { encodeForward, encodeRaftFrame, PEER_FRAME, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import { decodePeerRefusal, encodePeerHello, PEER_HELLO_BYTES_MAX } from '../../ts/proto/peer-hello.js';
import type { PeerError } from '../../ts/transport/trouble.js';
import { CLUSTER, closeAll, dial, impostor, meet, NotingHost, place, uidOf, wire } from './harness.js';

const helloOf = (host: NotingHost, to = 1): Buffer => wire(encodePeerHello(host.hello(to)));

/** Returns all bytes that `socket` receives until it closes. */
async function all(socket: Socket): Promise<Buffer> {
  const chunks: Buffer[] = [];
  socket.on('data', (chunk) => chunks.push(chunk));
  await once(socket, 'close');
  return Buffer.concat(chunks);
}

test('a peer can connect while 200 idle connections are open', async () => {
  const [a, b] = [place(1), place(2)];
  await a.network.start(a.host);
  const silent = await Promise.all(Array.from({ length: 200 }, () => dial(a.network)));
  await b.network.start(b.host);
  a.network.setAddress(2, `127.0.0.1:${b.network.port}`);
  b.network.setAddress(1, `127.0.0.1:${a.network.port}`);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  for (const socket of silent) socket.destroy();
  await closeAll(a, b);
});

test('a rejected connection receives no cluster id or uid, and is closed by the listener', async () => {
  const a = place(1);
  a.host.members.set(2, uidOf(2));
  await a.network.start(a.host);
  const guesses = [
    [{ cluster: 'd'.repeat(32) }, 'ERAFT_WRONG_CLUSTER'],
    [{ uid: uidOf(9) }, 'ERAFT_REPLICA_UNKNOWN'],
    [{ knownUid: uidOf(9) }, 'ERAFT_REPLICA_UNKNOWN'],
  ] as const;
  for (const [guess, code] of guesses) {
    const socket = await dial(a.network);
    socket.write(helloOf(new NotingHost(2, guess)));
    const received = await all(socket);
    assert.equal(decodePeerRefusal(received.subarray(PEER_PREFIX_BYTES)).code, code);
    const told = received.toString('latin1');
    for (const secret of [CLUSTER, uidOf(1), uidOf(2), 'client-1']) assert.ok(!told.includes(secret), told);
    for (const uid of [uidOf(1), uidOf(2)]) {
      const bytes = Buffer.from(uid, 'hex').reverse().toString('latin1');
      assert.ok(!told.includes(bytes), 'the response must not contain a uid in binary form');
    }
  }
  await closeAll(a); // This waits for every accepted socket to close.
});

test('a rejected hello with the id of a connected peer causes no error for that peer', async () => {
  const [a, b] = [place(1), place(2)];
  a.host.members.set(2, uidOf(2));
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  const before = a.host.notes.length;
  const socket = await dial(a.network);
  socket.write(helloOf(new NotingHost(2, { uid: uidOf(9) })));
  await all(socket);
  assert.deepEqual(
    a.host.notes.slice(before).filter((n) => n.what === 'peerError'),
    [],
  );
  assert.ok(a.network.connected(2));
  await closeAll(a, b);
});

test('a second process with the same node id is rejected, naming both, until the first one exits', async () => {
  const [a, b] = [place(1), place(2)];
  const twin = place(2, new NotingHost(2, { incarnation: 'e'.repeat(16), clientAddress: 'client-of-the-copy' }));
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  await twin.network.start(twin.host);
  twin.network.setAddress(1, `127.0.0.1:${a.network.port}`);
  for (const told of await Promise.all([a, twin].map(({ host }) => host.trouble('ERAFT_REPLICA_TWICE')))) {
    assert.ok(told.isAuthenticated);
    assert.match(told.reason, /client-2.*client-of-the-copy/);
  }
  assert.ok(a.network.connected(2) && !twin.network.connected(1));
  assert.ok(!a.host.notes.some((n) => n.what === 'connected' && n.value === false), 'the connection to the first process must stay up');
  await b.network.close();
  a.network.setAddress(2, `127.0.0.1:${twin.network.port}`);
  await twin.host.connected(1);
  await closeAll(a, twin);
});

test('a restarted peer reconnects immediately, and a disconnect is reported first', async () => {
  const [a, b] = [place(1), place(2)];
  await meet(a, b);
  await Promise.all([a.host.connected(2), b.host.connected(1)]);
  const before = a.host.notes.length;
  const again = place(2, new NotingHost(2, { incarnation: 'e'.repeat(16) }));
  await again.network.start(again.host);
  a.network.setAddress(2, `127.0.0.1:${again.network.port}`);
  again.network.setAddress(1, `127.0.0.1:${a.network.port}`);
  await b.network.close();
  await Promise.all([
    again.host.connected(1),
    a.host.until((n) => n.value === true && a.host.notes.indexOf(n) >= before),
  ]);
  const connected = a.host.notes.slice(before).flatMap((n) => (n.what === 'connected' ? [n.value] : []));
  assert.deepEqual(connected, [false, true]);
  await closeAll(a, again);
});

test('a node that is dialled by a peer dials back immediately, despite its backoff', async () => {
  const a = place(1);
  await a.network.start(a.host);
  // No peer is listening, so the backoff grows to seconds.
  const attempts = (): number => a.logger.retries.filter((ms) => ms > 1_000).length;
  while (attempts() === 0) await new Promise((done) => setTimeout(done, 20));
  const b = place(2);
  await b.network.start(b.host);
  a.network.setAddress(2, `127.0.0.1:${b.network.port}`);
  const retries = a.logger.retries.length;
  b.network.setAddress(1, `127.0.0.1:${a.network.port}`);
  await a.host.connected(2);
  assert.equal(a.logger.retries.length, retries, 'the node must not wait for its next scheduled attempt');
  await closeAll(a, b);
});

test('a connection that delivers a frame too slowly is closed, even though bytes keep arriving', async () => {
  const a = place(1);
  let connections = 0;
  const { server, address } = await impostor((socket) => {
    connections++;
    const tail = Buffer.alloc(10_000);
    socket.once('data', () => {
      const head = encodeForward(PEER_FRAME.forwardRequest, { request: 1, deadlineMs: 1 }, tail);
      socket.write(wire(encodePeerHello(new NotingHost(2).hello(1)), head));
      const drip = setInterval(() => socket.write(tail.subarray(0, 1)), 10);
      socket.on('close', () => clearInterval(drip));
    });
  });
  await a.network.start(a.host);
  a.network.setAddress(2, address);
  while (connections < 3) await once(server, 'connection');
  await closeAll(a);
  server.close();
});

test('before the hello, a frame that exceeds the hello size limit is rejected', async () => {
  const a = place(1);
  const { server, address } = await impostor((socket) => {
    const large = Buffer.alloc(PEER_HELLO_BYTES_MAX + 1);
    socket.once('data', () => socket.write(wire(Buffer.concat([encodeRaftFrame([]), large]))));
  });
  await a.network.start(a.host);
  a.network.setAddress(2, address);
  while ((a.network.counters().find((c) => c.id === 2)?.invalidFrames ?? 0) === 0) await once(server, 'connection');
  await closeAll(a);
  server.close();
});

test('an unresolvable listen address or peer address is reported without failing the start', async () => {
  const a = place(1, undefined, undefined, 'nowhere.invalid:2470');
  a.network.setAddress(2, 'nobody.invalid:2470');
  await a.network.start(a.host);
  const listening = await a.host.until((n) => n.what === 'listening');
  assert.match(String(listening.value), /nowhere\.invalid:2470/);
  const trouble = await a.host.until(
    (n) => n.what === 'peerError' && n.id === 2 && /nobody\.invalid/.test((n.value as PeerError).reason),
  );
  assert.match((trouble.value as PeerError).reason, /nobody\.invalid:2470.*\b(ENOTFOUND|EAI_\w+)\b/);
  await closeAll(a);
});
