// Tests which certificates the peer port accepts.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { join } from 'node:path';
import { createServer } from 'node:tls';
import { toBuildInfo } from '../../ts/base/feature-level.js';
import type { Logger } from '../../ts/base/logger.js';
import { BUILD } from '../../ts/base/version.js';
import { ReplicatedStateMachine, type Store } from '../../ts/index.js';
import { encodeMembersRequest } from '../../ts/proto/members.js';
import { encodeJoinFrame, stampPeerFrameSequence, PEER_FRAME, PEER_PREFIX_BYTES } from '../../ts/proto/peer-frames.js';
import { decodePeerHello, encodePeerHello } from '../../ts/proto/peer-hello.js';
import type { TlsOptions } from '../../ts/tls/options.js';
import { parseHostPort } from '../../ts/transport/address.js';
import { ANYWHERE, ca, EXPIRED, knock, ofClient, ofNode, type Pems, THEIRS, until } from '../support/certificates.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, rejectionMessage } from '../support/messages.js';
import { freePort } from '../support/ports.js';
import { seededBytes } from '../support/seeds.js';
import { storesTest } from '../support/stores.js';
import { maskDates, peerRefusal } from './refusals.js';

const assertGolden = goldenFile(import.meta.url);
const free = async (): Promise<string> => `127.0.0.1:${await freePort()}`;

/** Returns certificates that must not be accepted as node `id`, each with the label of its error in the golden file. */
async function impostorsOf(id: number) {
  return [
    [await ofNode(id, {}, THEIRS), 'untrusted certificate'],
    [await ofNode(id, EXPIRED), 'expired certificate'],
    [await ofClient('alice', { hosts: ['127.0.0.1'] }), 'certificate of a client'],
    [await ofNode(id + 1), 'certificate of another node'],
    [await ofClient(`eraft-node-${id}`), 'client certificate with the name of a node'],
  ] as const;
}
const EMPTY_HANDED = [
  [undefined, 'no TLS'],
  [{ ca }, 'no certificate'],
] as const;

function first(frame: Uint8Array): Uint8Array {
  stampPeerFrameSequence(frame, 0);
  return frame;
}

storesTest('a node starts only with its own certificate, and errors do not reveal its private key', async (open) => {
  const listen = await free();
  const refusal = async (tls: TlsOptions): Promise<string> =>
    maskDates(await rejectionMessage(open({ listen, tls }), 'ERAFT_TLS'));
  for (const [tls, label] of await impostorsOf(1)) assertGolden(`start: ${label}`, await refusal(tls));
  const tls = await ofNode(1);
  await assert.rejects(open({ listen, tls: { ...tls, ca: undefined } }), { code: 'ERAFT_CONFIG', message: /--tls-ca/ });
  assertGolden('start: key of another certificate', await refusal({ ...tls, key: THEIRS.key }));
  assertGolden('start: missing key file', await refusal({ ...tls, key: 'absent.key' }));
  const encoded = await refusal({ ...tls, key: btoa(tls.key) });
  assert.ok(!encoded.includes(btoa(tls.key).slice(0, 60)), 'the message contains the key');
  // The rest of the message varies: depending on its random bytes, the key may also be too long for a file name.
  assertMentions(encoded, 'tls.key');
  assertGolden('start: encoded key', encoded.split(':')[0] ?? '');
});

storesTest("a peer must present its own node's certificate, on both outgoing and incoming connections", async (open) => {
  const peers = { 1: await free(), 2: await free(), 3: await free() };
  const [impostors, real] = [await impostorsOf(2), await ofNode(2)];
  const heard: Buffer[] = [];
  const server = createServer({}, (socket) =>
    socket.on('error', () => undefined).on('data', (bytes) => heard.push(bytes)),
  );
  await once(server.listen(parseHostPort(peers[2])).unref(), 'listening');
  const start = async (refusals: string[]): Promise<Store> => {
    const log: Logger['info'] = (_, fields) => {
      if (fields?.code === 'ERAFT_TLS' && fields.peer === 2) refusals.push(String(fields.why));
    };
    return open({
      id: 1,
      peers,
      tls: await ofNode(1),
      logger: { debug: () => undefined, info: log, warn: log, error: log },
    });
  };
  for (const [tls, label] of impostors) {
    server.setSecureContext(tls);
    const refusals: string[] = [];
    await using _ = await start(refusals);
    await until(() => heard.length > 0 || refusals.length > 0);
    assert.equal(heard.length, 0, `the node sent data to an impostor: ${label}`);
    assertGolden(`outgoing: ${label}`, refusals[0] ?? '');
  }
  server.setSecureContext(real);
  await start([]);
  await until(() => heard.length > 0);
  server.close();

  // The hello is valid, so only the certificate can cause a rejection.
  const its = decodePeerHello(new Uint8Array(heard[0] ?? []).slice(PEER_PREFIX_BYTES));
  const hello = first(encodePeerHello({ ...its, node: 2, to: 1, uid: '2'.repeat(16), peerAddress: peers[2] }));
  for (const [tls, label] of [...EMPTY_HANDED, ...impostors])
    assertGolden(`incoming: ${label}`, peerRefusal(await knock(peers[1], tls, hello)));
  const silent = Array.from({ length: 100 }, () => connect(parseHostPort(peers[1])).on('error', () => undefined));
  await Promise.all(silent.map((socket) => once(socket, 'connect')));
  assert.ok((await knock(peers[1], real, hello)).includes(its.bootstrapId));
});

storesTest('a node joins under the id in its certificate, and that id cannot join again', async (open, dir) => {
  const peers = { 1: await free(), 2: await free() };
  const found = async (id: number) =>
    open({ dir: join(dir, `${id}`), id, peers, auth: id === 2, tls: await ofNode(id) });
  const [store] = await Promise.all([found(1), found(2)]);
  await store.put('a', 'b');
  // Data that the joining nodes must catch up on.
  for (const key of 'xyz') await store.put(key, seededBytes(1_000_000, key));
  const { address } = await store.serve({ listen: ANYWHERE });
  const ids = async (): Promise<number[]> => (await store.cluster.nodes()).map(({ id }) => id);
  const joining = async (at: string, tls: Pems | undefined) => {
    const listen = await free();
    return open({ dir: join(dir, listen), listen, join: at, tls });
  };

  const asked = { type: 'join', id: 3, uid: '3'.repeat(16), address: await free(), ...toBuildInfo(BUILD) } as const;
  const question = first(encodeJoinFrame(PEER_FRAME.joinRequest, encodeMembersRequest(asked)));
  for (const [tls, label] of [...EMPTY_HANDED, ...(await impostorsOf(3))])
    assertGolden(`join request: ${label}`, peerRefusal(await knock(peers[1], tls, question)));
  const refusal = (at: string, tls: Pems | undefined): Promise<string> =>
    rejectionMessage(joining(at, tls), 'ERAFT_TLS');
  const ports = Object.entries({ 'peer port': peers[1], 'client port': address });
  for (const [port, at] of ports) assertGolden(`join at the ${port}: no TLS`, await refusal(at, undefined));
  const taken = await refusal(address, await ofNode(2));
  assertMentions(taken, 'eraft cert node 3');
  assertGolden('join: certificate of a member', taken);
  assert.deepEqual(await ids(), [1, 2]);

  const [third, fourth] = [await ofNode(3), await ofNode(4)];
  const [early, late] = await Promise.all([joining(address, fourth), joining(peers[2], third)]);
  assert.deepEqual([late.id, early.id], [3, 4]);
  assert.equal(await early.as('utf8', 'utf8').get('a'), 'b');

  await store.cluster.remove(4);
  await early.close();
  for (const [port, at] of ports) {
    const removed = await refusal(at, fourth);
    assertMentions(removed, 'eraft cert node 5');
    assertGolden(`join at the ${port}: certificate of a removed node`, removed);
  }
  assert.deepEqual(await ids(), [1, 2, 3]);
});

storesTest('a replicated state machine with TLS commits proposals and rejects plaintext peers', async (_, dir) => {
  const peers = { 1: await free(), 2: await free() };
  const stateMachine = () => ({
    apply: () => ['done'],
    query: () => 0,
    snapshot: () => [],
    restore: async () => undefined,
  });
  const start = async (id: number) =>
    ReplicatedStateMachine.open({ dir: join(dir, `${id}`), id, peers, tls: await ofNode(id), stateMachine: stateMachine() });
  const both = await Promise.all([start(1), start(2)]);
  await using one = both[0];
  await using _two = both[1];
  assert.equal(await one.propose('x', { timeoutMs: 30_000 }), 'done');
  assertGolden('incoming: no TLS', peerRefusal(await knock(peers[1], undefined, 'hello')));
});
