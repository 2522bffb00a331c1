// Which replica a client is connected to, in virtual time and without sockets.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../ts/base/random.js';
import { ClusterLink } from '../../ts/client/network/cluster-link.js';
import type { Dial } from '../../ts/client/network/replica-socket.js';
import { encodeWelcome } from '../../ts/proto/control-frames.js';
import { VirtualClock } from '../support/client/virtual-clock.js';
import { welcomeOf } from './fake-replica.js';

const NOTHING = (): void => undefined;
const NO_EVENTS = { up: NOTHING, down: NOTHING, lost: NOTHING, frame: NOTHING, ended: NOTHING };

test('the clients of a former leader go to the next one little by little, and are served where they are meanwhile', async () => {
  const clock = new VirtualClock();
  const random = seededRandom(1);
  const dialled: { address: string; at: number }[] = [];
  const sent: string[] = [];
  const dial: Dial = ({ address }, events) => {
    dialled.push({ address, at: clock.now() });
    clock.after(0, () => {
      events.open();
      events.message(encodeWelcome(welcomeOf(Number(address.at(-1)))), true);
    });
    return { send: () => sent.push(address), ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const links = Array.from({ length: 100 }, () => {
    const options = { endpoints: ['replica:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
    const listener = { connected: NOTHING, disconnected: NOTHING, unreached: NOTHING, leader: NOTHING, ended: NOTHING };
    const link = new ClusterLink({ ...options, clock, random, dial }, { ...listener, hopeless: NOTHING });
    link.open(NO_EVENTS);
    return link;
  });
  await clock.pass(1);
  for (const link of links) link.follow({ id: 1, address: 'replica:1' });
  await clock.pass(1_000);

  dialled.length = 0;
  const since = clock.now();
  for (const link of links) link.follow({ id: 2, address: 'replica:2' });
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
  assert.ok(Math.max(...perTick.values()) <= 20, `dialled within 10 ms: ${[...perTick.values()].join(', ')}`);
  for (const link of links) link.close();
});

test('a replica that has heard of no leader yet takes nothing away from what a client knows of the members', async () => {
  const clock = new VirtualClock();
  const dialled: string[] = [];
  const dial: Dial = ({ address }, events) => {
    dialled.push(address);
    clock.after(0, () => events.gone('nobody is there'));
    return { send: NOTHING, ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const listener = { connected: NOTHING, disconnected: NOTHING, unreached: NOTHING, leader: NOTHING, ended: NOTHING };
  const options = { endpoints: ['old:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
  const link = new ClusterLink({ ...options, clock, random: () => 0.5, dial }, { ...listener, hopeless: NOTHING });
  link.learn('new:4,new:5,new:6', true);
  link.learn('new:4', false); // it was restarted, and is cut off from the others
  link.open(NO_EVENTS);
  await clock.pass(10_000);
  assert.deepEqual(new Set(dialled), new Set(['old:1', 'new:4', 'new:5', 'new:6']));
  link.close();
});

test('whoever needs what a connection holds stays there, and goes to the leader afterwards', async () => {
  const clock = new VirtualClock();
  const closed: string[] = [];
  const dial: Dial = ({ address }, events) => {
    clock.after(10, () => {
      events.open();
      events.message(encodeWelcome(welcomeOf(Number(address.at(-1)))), true);
    });
    return { send: NOTHING, ping: NOTHING, close: () => void closed.push(address), terminate: NOTHING };
  };
  const connected: string[] = [];
  const listener = { disconnected: NOTHING, unreached: NOTHING, leader: NOTHING, ended: NOTHING, hopeless: NOTHING };
  const options = { endpoints: ['replica:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
  const onConnected = (_: unknown, address: string): void => void connected.push(address);
  const link = new ClusterLink({ ...options, clock, random: () => 0.5, dial }, { ...listener, connected: onConnected });
  link.open(NO_EVENTS);
  await clock.pass(10);
  link.follow({ id: 2, address: 'replica:2' }); // it is dialled already when a scan opens its view
  const leave = link.stay();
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
  link.stay();
  link.follow({ id: 3, address: 'replica:3', removed: true }); // who says so is no member any more, and can do nothing for anybody
  await clock.pass(2_000);
  assert.deepEqual(connected, ['replica:1', 'replica:2', 'replica:3']);
  link.close();
});

test('a replica that was removed is left, also when the only member that it names cannot be reached at first', async () => {
  const clock = new VirtualClock();
  const away = new Set(['replica:2']);
  const dial: Dial = ({ address }, events) => {
    clock.after(10, () => {
      if (away.delete(address)) events.gone('refused');
      else {
        events.open();
        events.message(encodeWelcome(welcomeOf(Number(address.at(-1)))), true);
      }
    });
    return { send: NOTHING, ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const connected: string[] = [];
  const listener = { disconnected: NOTHING, unreached: NOTHING, leader: NOTHING, ended: NOTHING, hopeless: NOTHING };
  const options = { endpoints: ['replica:1'], cluster: '', name: '', connectTimeoutMs: 1_000, silenceMs: 60_000 };
  const onConnected = (_: unknown, address: string): void => void connected.push(address);
  const link = new ClusterLink({ ...options, clock, random: () => 0.5, dial }, { ...listener, connected: onConnected });
  link.open(NO_EVENTS);
  await clock.pass(10);
  link.learn('replica:2', true);
  link.follow({ id: 2, address: 'replica:2', removed: true });
  await clock.pass(2_500);
  assert.deepEqual(connected, ['replica:1', 'replica:2']);
  link.close();
});
