// Tests which node a client connects to. Runs in virtual time, without sockets.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../ts/base/random.js';
import { NetworkTransport } from '../../ts/client/network/cluster-link.js';
import type { Dial } from '../../ts/client/network/replica-socket.js';
import { encodeWelcome } from '../../ts/proto/control-frames.js';
import { VirtualClock } from '../support/client/virtual-clock.js';
import { welcomeOf } from './fake-replica.js';

const NOTHING = (): void => undefined;
const NO_EVENTS = { onUp: NOTHING, onDown: NOTHING, onRequestsLost: NOTHING, onFrame: NOTHING, onEnded: NOTHING };

test('after a leader change, clients reconnect gradually and use the old node until then', async () => {
  const clock = new VirtualClock();
  const random = seededRandom(1);
  const dialled: { address: string; at: number }[] = [];
  const sent: string[] = [];
  const dial: Dial = ({ address }, events) => {
    dialled.push({ address, at: clock.now() });
    clock.after(0, () => {
      events.onOpen();
      events.onMessage(encodeWelcome(welcomeOf(Number(address.at(-1)))), true);
    });
    return { send: () => sent.push(address), ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const links = Array.from({ length: 100 }, () => {
    const options = { endpoints: ['replica:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
    const listener = { onConnected: NOTHING, onDisconnected: NOTHING, onConnectFailed: NOTHING, onLeader: NOTHING, onEnded: NOTHING };
    const link = new NetworkTransport({ ...options, clock, random, dial }, { ...listener, onPermanentFailure: NOTHING });
    link.open(NO_EVENTS);
    return link;
  });
  await clock.pass(1);
  for (const link of links) link.followLeader({ id: 1, address: 'replica:1' });
  await clock.pass(1_000);

  dialled.length = 0;
  const since = clock.now();
  for (const link of links) link.followLeader({ id: 2, address: 'replica:2' });
  sent.length = 0;
  for (const link of links) link.send(new Uint8Array(1));
  assert.deepEqual(new Set(sent), new Set(['replica:1']));

  await clock.pass(1_000);
  assert.equal(dialled.length, links.length);
  const perTick = new Map<number, number>();
  for (const { address, at } of dialled) {
    assert.equal(address, 'replica:2');
    const tick = Math.floor((at - since) / 10);
    perTick.set(tick, (perTick.get(tick) ?? 0) + 1);
  }
  assert.ok(Math.max(...perTick.values()) <= 20, `too many connection attempts in one 10 ms interval: ${[...perTick.values()].join(', ')}`);
  for (const link of links) link.close();
});

test('a member list from a node without a leader does not remove known endpoints', async () => {
  const clock = new VirtualClock();
  const dialled: string[] = [];
  const dial: Dial = ({ address }, events) => {
    dialled.push(address);
    clock.after(0, () => events.onClosed('connection refused'));
    return { send: NOTHING, ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const listener = { onConnected: NOTHING, onDisconnected: NOTHING, onConnectFailed: NOTHING, onLeader: NOTHING, onEnded: NOTHING };
  const options = { endpoints: ['old:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
  const link = new NetworkTransport({ ...options, clock, random: () => 0.5, dial }, { ...listener, onPermanentFailure: NOTHING });
  link.updateEndpoints('new:4,new:5,new:6', true);
  link.updateEndpoints('new:4', false); // A list from a node that has restarted and is partitioned from its peers.
  link.open(NO_EVENTS);
  await clock.pass(10_000);
  assert.deepEqual(new Set(dialled), new Set(['old:1', 'new:4', 'new:5', 'new:6']));
  link.close();
});

test('a pinned connection stays on its node, and moves to the leader after it is unpinned', async () => {
  const clock = new VirtualClock();
  const closed: string[] = [];
  const dial: Dial = ({ address }, events) => {
    clock.after(10, () => {
      events.onOpen();
      events.onMessage(encodeWelcome(welcomeOf(Number(address.at(-1)))), true);
    });
    return { send: NOTHING, ping: NOTHING, close: () => void closed.push(address), terminate: NOTHING };
  };
  const connected: string[] = [];
  const listener = { onDisconnected: NOTHING, onConnectFailed: NOTHING, onLeader: NOTHING, onEnded: NOTHING, onPermanentFailure: NOTHING };
  const options = { endpoints: ['replica:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
  const onConnected = (_: unknown, address: string): void => void connected.push(address);
  const link = new NetworkTransport({ ...options, clock, random: () => 0.5, dial }, { ...listener, onConnected });
  link.open(NO_EVENTS);
  await clock.pass(10);
  // The client is already dialling the leader when a scan pins the connection for its read snapshot.
  link.followLeader({ id: 2, address: 'replica:2' });
  const leave = link.pinConnection();
  await clock.pass(2_000);
  assert.deepEqual([connected, closed], [['replica:1'], ['replica:2']]);
  leave();
  await clock.pass(2_000);
  assert.deepEqual(
    [connected, closed],
    [
      ['replica:1', 'replica:2'],
      ['replica:2', 'replica:1'],
    ],
  );
  link.pinConnection();
  // A removed node can serve no requests, so the client leaves it despite the pin.
  link.followLeader({ id: 3, address: 'replica:3', removed: true });
  await clock.pass(2_000);
  assert.deepEqual(connected, ['replica:1', 'replica:2', 'replica:3']);
  link.close();
});

test('the client leaves a removed node even if the first attempt to reach the only other member fails', async () => {
  const clock = new VirtualClock();
  const away = new Set(['replica:2']);
  const dial: Dial = ({ address }, events) => {
    clock.after(10, () => {
      if (away.delete(address)) events.onClosed('refused');
      else {
        events.onOpen();
        events.onMessage(encodeWelcome(welcomeOf(Number(address.at(-1)))), true);
      }
    });
    return { send: NOTHING, ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const connected: string[] = [];
  const listener = { onDisconnected: NOTHING, onConnectFailed: NOTHING, onLeader: NOTHING, onEnded: NOTHING, onPermanentFailure: NOTHING };
  const options = { endpoints: ['replica:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
  const onConnected = (_: unknown, address: string): void => void connected.push(address);
  const link = new NetworkTransport({ ...options, clock, random: () => 0.5, dial }, { ...listener, onConnected });
  link.open(NO_EVENTS);
  await clock.pass(10);
  link.updateEndpoints('replica:2', true);
  link.followLeader({ id: 2, address: 'replica:2', removed: true });
  await clock.pass(2_500);
  assert.deepEqual(connected, ['replica:1', 'replica:2']);
  link.close();
});
