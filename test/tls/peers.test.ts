// The port for nodes: who gets in with which certificate.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { join } from 'node:path';
import { createServer } from 'node:tls';
import { infoOf } from '../../ts/base/feature-level.js';
import { BUILD } from '../../ts/base/version.js';
import { Replica, type Store } from '../../ts/index.js';
import { encodeMembersRequest } from '../../ts/proto/members.js';
import { encodeGuestFrame, numberPeerFrame, PEER_FRAME, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import { decodePeerHello, encodePeerHello } from '../../ts/proto/peer-hello.js';
import { parseHostPort } from '../../ts/transport/address.js';
import { ANYWHERE, ca, EXPIRED, knock, ofClient, ofNode, type Pems, THEIRS, until } from '../support/certificates.js';
import { freePort } from '../support/ports.js';
import { seededBytes } from '../support/seeds.js';
import { storesTest } from '../support/stores.js';

const free = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

/** Who would like to be taken for this node. */
async function impostorsOf(id: number) {
  return [
    [await ofNode(id, {}, THEIRS), /not signed by a trusted authority/],
    [await ofNode(id, EXPIRED), /has expired/],
    [await ofClient('alice', { hosts: ['127.0.0.1'] }), /not that of a node/],
    [await ofNode(id + 1), new RegExp(`is that of node ${id + 1}`)],
    [await ofClient(`eraft-node-${id}`), /not that of a node|made for another use/],
  ] as const;
}
const EMPTY_HANDED = [
  [undefined, /takes only TLS/],
  [{ ca }, /has shown no certificate/],
] as const;

function first(frame: Uint8Array): Uint8Array {
  numberPeerFrame(frame, 0);
  return frame;
}

storesTest('a node starts only with its own certificate, and never tells its key', async (open) => {
  const listen = await free();
  for (const [tls, message] of await impostorsOf(1))
    await assert.rejects(open({ listen, tls }), { code: 'ERAFT_TLS', message });
  const tls = await ofNode(1);
  await assert.rejects(open({ listen, tls: { ...tls, ca: undefined } }), /give --tls-ca/);
  await assert.rejects(open({ listen, tls: { ...tls, key: THEIRS.key } }), /belongs to another certificate/);
  await assert.rejects(open({ listen, tls: { ...tls, key: 'absent.key' } }), /absent.key cannot be read/);
  await assert.rejects(open({ listen, tls: { ...tls, key: btoa(tls.key) } }), /the key in tls.key cannot be read/);
});

storesTest('only its certificate speaks for a member, whoever has called', async (open) => {
  const peers = { 1: await free(), 2: await free(), 3: await free() };
  const [impostors, real] = [await impostorsOf(2), await ofNode(2)];
  const heard: Buffer[] = [];
  const server = createServer({}, (socket) =>
    socket.on('error', () => undefined).on('data', (bytes) => heard.push(bytes)),
  );
  await once(server.listen(parseHostPort(peers[2])).unref(), 'listening');
  const start = async (said: string[]): Promise<Store> => {
    const log = (_: string, facts?: object): void => void said.push(JSON.stringify(facts));
    return open({
      id: 1,
      peers,
      tls: await ofNode(1),
      logger: { debug: () => undefined, info: log, warn: log, error: log },
    });
  };
  for (const [tls, message] of impostors) {
    server.setSecureContext(tls);
    const said: string[] = [];
    await using _ = await start(said);
    await until(() => heard.length > 0 || message.test(said.join()));
    assert.equal(heard.length, 0, `it has spoken to an impostor: ${message}`);
  }
  server.setSecureContext(real);
  await start([]);
  await until(() => heard.length > 0);
  server.close();

  // All that they say is right.
  const its = decodePeerHello(new Uint8Array(heard[0] ?? []).slice(PEER_PREFIX_BYTES));
  const hello = first(encodePeerHello({ ...its, replica: 2, to: 1, uid: '2'.repeat(16), peerAddress: peers[2] }));
  for (const [tls, message] of [...EMPTY_HANDED, ...impostors])
    assert.match(await knock(peers[1], tls, hello), message);
  const silent = Array.from({ length: 100 }, () => connect(parseHostPort(peers[1])).on('error', () => undefined));
  await Promise.all(silent.map((socket) => once(socket, 'connect')));
  assert.ok((await knock(peers[1], real, hello)).includes(its.founders));
});

storesTest('a certificate joins as the node that it names, once', async (open, dir) => {
  const peers = { 1: await free(), 2: await free() };
  const found = async (id: number) =>
    open({ dir: join(dir, `${id}`), id, peers, auth: id === 2, tls: await ofNode(id) });
  const [store] = await Promise.all([found(1), found(2)]);
  await store.put('a', 'b');
  for (const key of 'xyz') await store.put(key, seededBytes(1_000_000, key)); // to catch up with
  const { address } = await store.serve({ listen: ANYWHERE });
  const ids = async (): Promise<number[]> => (await store.cluster.nodes()).map(({ id }) => id);
  const joining = async (at: string, tls: Pems | undefined) => {
    const listen = await free();
    return open({ dir: join(dir, listen), listen, join: at, tls });
  };

  const asked = { what: 'join', id: 3, uid: '3'.repeat(16), address: await free(), ...infoOf(BUILD) } as const;
  const question = first(encodeGuestFrame(PEER_FRAME.question, encodeMembersRequest(asked)));
  for (const [tls, message] of [...EMPTY_HANDED, ...(await impostorsOf(3))])
    assert.match(await knock(peers[1], tls, question), message);
  for (const at of [peers[1], address]) await assert.rejects(joining(at, undefined), /takes only TLS/);
  await assert.rejects(joining(address, await ofNode(2)), /member with another data folder.*eraft cert node 3/);
  assert.deepEqual(await ids(), [1, 2]);

  const [third, fourth] = [await ofNode(3), await ofNode(4)];
  const [early, late] = await Promise.all([joining(address, fourth), joining(peers[2], third)]);
  assert.deepEqual([late.id, early.id], [3, 4]);
  assert.equal(await early.as('utf8', 'utf8').get('a'), 'b');

  await store.cluster.remove(4);
  await early.close();
  for (const at of [peers[1], address]) await assert.rejects(joining(at, fourth), /was removed.*eraft cert node 5/);
  assert.deepEqual(await ids(), [1, 2, 3]);
});

storesTest('a state machine is replicated over TLS', async (_, dir) => {
  const peers = { 1: await free(), 2: await free() };
  const stateMachine = () => ({
    apply: () => ['done'],
    query: () => 0,
    snapshot: () => [],
    restore: async () => undefined,
  });
  const start = async (id: number) =>
    Replica.open({ dir: join(dir, `${id}`), id, peers, tls: await ofNode(id), stateMachine: stateMachine() });
  const both = await Promise.all([start(1), start(2)]);
  await using one = both[0];
  await using _two = both[1];
  assert.equal(await one.propose('x', { timeoutMs: 30_000 }), 'done');
  assert.match(await knock(peers[1], undefined, 'hello'), /takes only TLS/);
});
