// Tests which node receives a client's frames when shards have different leaders. Runs in virtual time, without
// sockets.
//
// A client has one main connection, to any node. If another node leads a shard that the client uses, the client also
// opens a *leader connection* to that node. The first request for the shard triggers the dial, which happens within 200
// ms; until then, requests use the main connection.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { NetworkTransport } from '../../../ts/client/transport/network-transport.js';
import type { Dial } from '../../../ts/client/transport/node-socket.js';
import type { WebSocketEvents } from '../../../ts/client/transport/web-socket.js';
import { encodeBundle, splitBundle } from '../../../ts/proto/bundle.js';
import { encodeError, encodeLeader, encodeWelcome, FEATURE, type Leader } from '../../../ts/proto/connection-frames.js';
import { encodeFrame, FRAME, frameBody } from '../../../ts/proto/frame.js';
import { ReadKeyBuffer } from '../../../ts/proto/read-batch.js';
import { welcomeFrom } from '../../support/client/fake-node.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

const noop = (): void => undefined;
const NO_BYTES = new Uint8Array(0);
const SHARD = 7;

const leaderAt = (id: number): Leader => ({ id, address: `node:${id}` });

/**
 * Creates a transport whose main connection goes to node 1. `send` takes a request id, sends that request, and returns
 * the frames that went out, as `nodeId:requestId`. `respond` delivers a frame from a node. `lost` collects the ids of
 * requests that the transport reported as lost, and `receivedKinds` the kinds of the frames that it delivered.
 */
async function createConnectedTransport() {
  const clock = new VirtualClock();
  const sockets = new Map<number, WebSocketEvents>();
  const sent: string[] = [];
  const lost: number[] = [];
  const receivedKinds: number[] = [];
  const dial: Dial = ({ address }, events) => {
    const id = Number(address.at(-1));
    clock.after(0, () => {
      sockets.set(id, events);
      events.onOpen();
      events.onMessage(encodeWelcome({ ...welcomeFrom(id), features: FEATURE.bundles }), /* binary */ true);
    });
    const send = (frame: Uint8Array): void => {
      // Byte 0 of a frame is its kind, and byte 8 is the low byte of its request id.
      const requestIds = (splitBundle(frame) ?? [frame]).map((bytes) => bytes[8]);
      if (frame[0] !== FRAME.hello) sent.push(`${id}:${requestIds.join('+')}`);
    };
    return {
      send,
      ping: () => void clock.after(1, () => events.onActivity()),
      close: () => sockets.delete(id),
      terminate: () => sockets.delete(id),
    };
  };
  const listener = { onConnected: noop, onDisconnected: noop, onConnectFailed: noop, onLeader: noop, onEnded: noop };
  const options = { endpoints: ['node:1'], cluster: undefined, name: '', slowConnectMs: 1_000, silenceMs: 1_000 };
  const transport = new NetworkTransport(
    { ...options, clock, random: () => 0.5, dial },
    { ...listener, onPermanentFailure: noop },
  );
  const onFrame = (bytes: Uint8Array): void => void receivedKinds.push(bytes[0] ?? 0);
  transport.open({
    onUp: noop,
    onDown: noop,
    onEnded: noop,
    onFrame,
    onRequestsLost: (requests) => void lost.push(...requests),
  });
  await clock.advance(1);
  const send = (request: number, kind: number = FRAME.write, group = SHARD): string[] => {
    // The body is an empty read batch, whatever the kind.
    transport.send(
      encodeFrame(kind, group, request, /* deadlineMs */ 0, frameBody(new ReadKeyBuffer().encodeFrame(0, 0, 0))),
    );
    return sent.splice(0);
  };
  const respond = (node: number, bytes: Uint8Array): void => sockets.get(node)?.onMessage(bytes, /* binary */ true);
  return { clock, transport, sockets, lost, receivedKinds, send, respond };
}

const writeResponse = (request: number): Uint8Array =>
  encodeFrame(FRAME.writeReply, SHARD, request, /* deadlineMs */ 0, NO_BYTES);

test('writes and reads go to the shard leader once it is connected, and other frames use the main connection', async () => {
  const { clock, transport, send } = await createConnectedTransport();
  assert.deepEqual(send(1), ['1:1']);
  transport.setShardLeader(SHARD, leaderAt(2));
  assert.deepEqual(send(2), ['1:2']);
  await clock.advance(200);
  assert.deepEqual(send(3), ['2:3']);
  assert.deepEqual(send(4, FRAME.read), ['2:4']);
  assert.deepEqual(send(5, FRAME.scan), ['1:5']);
  assert.deepEqual(send(6, FRAME.write, /* another shard */ 8), ['1:6']);
  transport.setShardLeader(SHARD, leaderAt(1));
  assert.deepEqual(send(7), ['1:7']);
  transport.close();
});

test('frames that are sent while the transport is corked form one message per node', async () => {
  const { clock, transport, send } = await createConnectedTransport();
  for (const group of [SHARD, 8]) transport.setShardLeader(group, leaderAt(2));
  send(1);
  await clock.advance(200);
  transport.cork(() => {
    for (const group of [6, SHARD, 8, 9]) assert.deepEqual(send(group, FRAME.write, group), []);
  });
  assert.deepEqual(send(10), ['2:7+8', '1:6+9', '2:10']);
  transport.close();
});

for (const [name, bundle] of Object.entries({
  'is malformed': encodeBundle([writeResponse(2), new Uint8Array(1)]),
  'has closed the connection': encodeBundle([encodeFrame(FRAME.error, SHARD, 3, 0, NO_BYTES), writeResponse(2)]),
}))
  test(`a response in a bundle that ${name} is reported as lost, and not delivered`, async () => {
    const { clock, transport, lost, receivedKinds, send, respond } = await createConnectedTransport();
    transport.setShardLeader(SHARD, leaderAt(2));
    send(1);
    await clock.advance(200);
    send(2);
    respond(2, bundle);
    assert.deepEqual([lost, receivedKinds], [[2], []]);
    transport.close();
  });

test('when a leader connection breaks, its pending requests are lost and the main connection is used until it is back', async () => {
  const { clock, transport, sockets, lost, send, respond } = await createConnectedTransport();
  transport.setShardLeader(SHARD, leaderAt(2));
  send(1);
  await clock.advance(200);
  for (const request of [2, 3, 4]) send(request);
  respond(2, writeResponse(3));
  sockets.get(2)?.onClosed('reset');
  assert.deepEqual(lost, [2, 4]);
  assert.deepEqual(send(5), ['1:5']);
  await clock.advance(1_000);
  assert.deepEqual(send(6), ['2:6']);
  transport.close();
});

test('after a leader connection returns an error, the main connection is used for a while', async () => {
  const { clock, transport, receivedKinds, send, respond } = await createConnectedTransport();
  transport.setShardLeader(SHARD, leaderAt(2));
  send(1);
  await clock.advance(200);
  send(2);
  respond(2, encodeError(new EraftError('ERAFT_UNAVAILABLE', 'no quorum'), SHARD, 2));
  assert.deepEqual(receivedKinds, [FRAME.error]);
  assert.deepEqual(send(3), ['1:3']);
  await clock.advance(1_000);
  assert.deepEqual(send(4), ['2:4']);
  transport.close();
});

test('a leader connection ignores leader announcements, but closes if its node was removed', async () => {
  const { clock, transport, lost, receivedKinds, send, respond } = await createConnectedTransport();
  transport.setShardLeader(SHARD, leaderAt(2));
  send(1);
  await clock.advance(200);
  send(2);
  respond(2, encodeLeader({ target: leaderAt(3), endpoints: '' }, /* group */ 1));
  assert.deepEqual([receivedKinds, lost], [[], []]);
  // `removed` refers to the sender, node 2.
  respond(2, encodeLeader({ target: leaderAt(3), endpoints: '', removed: true }, /* group */ 1));
  assert.deepEqual(lost, [2]);
  assert.deepEqual(send(3), ['1:3']);
  transport.close();
});

test('an idle leader connection is closed, and reopened on demand', async () => {
  const { clock, transport, sockets, send, respond } = await createConnectedTransport();
  transport.setShardLeader(SHARD, leaderAt(2));
  send(1);
  await clock.advance(200);
  send(2);
  respond(2, writeResponse(2));
  // Two idle checks, 30 s apart. The second one finds the connection unused.
  await clock.advance(70_000);
  assert.deepEqual([...sockets.keys()], [1]);
  send(3);
  await clock.advance(200);
  assert.deepEqual(send(4), ['2:4']);
  transport.close();
});

test('after ERAFT_NOT_LEADER, a node gets no requests for the shard until it is reported as leader again', async () => {
  const { clock, transport, send, respond } = await createConnectedTransport();
  transport.setShardLeader(SHARD, leaderAt(2));
  send(1);
  await clock.advance(200);
  send(2);
  respond(2, encodeError(new EraftError('ERAFT_NOT_LEADER', 'there is no leader'), SHARD, 2));
  await clock.advance(10_000);
  assert.deepEqual(send(3), ['1:3']);
  transport.setShardLeader(SHARD, leaderAt(2));
  assert.deepEqual(send(4), ['2:4']);
  transport.close();
});
