// Tests which node a client connects to. Runs in virtual time, without sockets.
//
// Each test passes a fake `dial`, the function that opens a connection. The fake node accepts by sending a *welcome*
// frame with its node id, which is the last digit of its address.

import assert from 'node:assert/strict';
import { mock, test } from 'node:test';
import { EraftError } from '../../../ts/base/errors.js';
import { seededRandom } from '../../../ts/base/random.js';
import { NetworkTransport } from '../../../ts/client/transport/network-transport.js';
import type { Dial } from '../../../ts/client/transport/node-socket.js';
import { encodeError, encodeWelcome } from '../../../ts/proto/connection-frames.js';
import type { TlsContext } from '../../../ts/tls/tls.js';
import { welcomeFrom } from '../../support/client/fake-node.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

const noop = (): void => undefined;
/** Connection event handlers that do nothing. */
const IGNORE_EVENTS = { onUp: noop, onDown: noop, onRequestsLost: noop, onFrame: noop, onEnded: noop };

test('after a leader change, clients reconnect gradually and use the old node until then', async () => {
  const clock = new VirtualClock();
  const random = seededRandom(1);
  const dialled: { address: string; at: number }[] = [];
  const sent: string[] = [];
  const dial: Dial = ({ address }, events) => {
    dialled.push({ address, at: clock.now() });
    clock.after(0, () => {
      events.onOpen();
      events.onMessage(encodeWelcome(welcomeFrom(Number(address.at(-1)))), /* binary */ true);
    });
    return { send: () => sent.push(address), ping: noop, close: noop, terminate: noop };
  };
  const transports = Array.from({ length: 100 }, () => {
    const options = {
      endpoints: ['replica:1'],
      cluster: undefined,
      name: '',
      slowConnectMs: 1_000,
      silenceMs: 60_000,
    };
    const listener = { onConnected: noop, onDisconnected: noop, onConnectFailed: noop, onLeader: noop, onEnded: noop };
    const transport = new NetworkTransport(
      { ...options, clock, random, dial },
      { ...listener, onPermanentFailure: noop },
    );
    transport.open(IGNORE_EVENTS);
    return transport;
  });
  await clock.advance(1);
  for (const transport of transports) transport.followLeader({ id: 1, address: 'replica:1' });
  await clock.advance(1_000);

  dialled.length = 0;
  const startMs = clock.now();
  for (const transport of transports) transport.followLeader({ id: 2, address: 'replica:2' });
  sent.length = 0;
  for (const transport of transports) transport.send(new Uint8Array(1));
  assert.deepEqual(new Set(sent), new Set(['replica:1']));

  await clock.advance(1_000);
  assert.equal(dialled.length, transports.length);
  const dialsPerInterval = new Map<number, number>();
  for (const { address, at } of dialled) {
    assert.equal(address, 'replica:2');
    const interval = Math.floor((at - startMs) / 10);
    dialsPerInterval.set(interval, (dialsPerInterval.get(interval) ?? 0) + 1);
  }
  assert.ok(
    Math.max(...dialsPerInterval.values()) <= 20,
    `too many connection attempts in one 10 ms interval: ${[...dialsPerInterval.values()].join(', ')}`,
  );
  for (const transport of transports) transport.close();
});

test('a member list from a node without a leader does not remove known endpoints', async () => {
  const clock = new VirtualClock();
  const dialled: string[] = [];
  const dial: Dial = ({ address }, events) => {
    dialled.push(address);
    clock.after(0, () => events.onClosed('connection refused'));
    return { send: noop, ping: noop, close: noop, terminate: noop };
  };
  const listener = { onConnected: noop, onDisconnected: noop, onConnectFailed: noop, onLeader: noop, onEnded: noop };
  const options = { endpoints: ['old:1'], cluster: undefined, name: '', slowConnectMs: 1_000, silenceMs: 60_000 };
  const transport = new NetworkTransport(
    { ...options, clock, random: () => 0.5, dial },
    { ...listener, onPermanentFailure: noop },
  );
  // `updateEndpoints` takes the member list that a node reported, and whether that list is complete.
  transport.updateEndpoints('new:4,new:5,new:6', true);
  // A node without a leader may not know all members, so its list counts as incomplete.
  transport.updateEndpoints('new:4', false);
  transport.open(IGNORE_EVENTS);
  await clock.advance(10_000);
  assert.deepEqual(new Set(dialled), new Set(['old:1', 'new:4', 'new:5', 'new:6']));
  transport.close();
});

test('a pinned connection stays on its node, and moves to the leader after it is unpinned', async () => {
  const clock = new VirtualClock();
  const closed: string[] = [];
  const dial: Dial = ({ address }, events) => {
    clock.after(10, () => {
      events.onOpen();
      events.onMessage(encodeWelcome(welcomeFrom(Number(address.at(-1)))), /* binary */ true);
    });
    return { send: noop, ping: noop, close: () => void closed.push(address), terminate: noop };
  };
  const connected: string[] = [];
  const listener = {
    onDisconnected: noop,
    onConnectFailed: noop,
    onLeader: noop,
    onEnded: noop,
    onPermanentFailure: noop,
  };
  const options = {
    endpoints: ['replica:1'],
    cluster: undefined,
    name: '',
    slowConnectMs: 1_000,
    silenceMs: 60_000,
  };
  const onConnected = (_: unknown, address: string): void => void connected.push(address);
  const transport = new NetworkTransport({ ...options, clock, random: () => 0.5, dial }, { ...listener, onConnected });
  transport.open(IGNORE_EVENTS);
  await clock.advance(10);
  // The client is already dialling the leader when the connection is pinned. A scan pins it, because the scan's read
  // snapshot exists only on the current node.
  transport.followLeader({ id: 2, address: 'replica:2' });
  const unpin = transport.pinConnection();
  await clock.advance(2_000);
  assert.deepEqual([connected, closed], [['replica:1'], ['replica:2']]);
  unpin();
  await clock.advance(2_000);
  assert.deepEqual(
    [connected, closed],
    [
      ['replica:1', 'replica:2'],
      ['replica:2', 'replica:1'],
    ],
  );
  transport.pinConnection();
  // `removed` refers to the connected node, 2, not to the leader. A removed node can serve no requests, so the client
  // leaves it despite the pin.
  transport.followLeader({ id: 3, address: 'replica:3', removed: true });
  await clock.advance(2_000);
  assert.deepEqual(connected, ['replica:1', 'replica:2', 'replica:3']);
  transport.close();
});

test('the client leaves a removed node even if the first attempt fails, and is not sent back to it', async () => {
  const clock = new VirtualClock();
  const unreachable = new Set(['replica:2']);
  const dial: Dial = ({ address }, events) => {
    clock.after(10, () => {
      // The address is deleted from the set, so only the first attempt fails.
      if (unreachable.delete(address)) events.onClosed('refused');
      else {
        events.onOpen();
        events.onMessage(encodeWelcome(welcomeFrom(Number(address.at(-1)))), /* binary */ true);
      }
    });
    return { send: noop, ping: noop, close: noop, terminate: noop };
  };
  const connected: string[] = [];
  const listener = {
    onDisconnected: noop,
    onConnectFailed: noop,
    onLeader: noop,
    onEnded: noop,
    onPermanentFailure: noop,
  };
  const options = {
    endpoints: ['replica:1'],
    cluster: undefined,
    name: '',
    slowConnectMs: 1_000,
    silenceMs: 60_000,
  };
  const onConnected = (_: unknown, address: string): void => void connected.push(address);
  const transport = new NetworkTransport({ ...options, clock, random: () => 0.5, dial }, { ...listener, onConnected });
  transport.open(IGNORE_EVENTS);
  await clock.advance(10);
  transport.updateEndpoints('replica:2', /* isComplete */ true);
  // `removed` refers to the connected node, 1, not to the leader.
  transport.followLeader({ id: 2, address: 'replica:2', removed: true });
  await clock.advance(2_500);
  assert.deepEqual(connected, ['replica:1', 'replica:2']);
  // Node 2 was removed too, and each of the two nodes takes the other for a member.
  transport.updateEndpoints('replica:1,replica:2,replica:3', /* isComplete */ true);
  for (let i = 0; i < 100 && connected.at(-1) !== 'replica:3'; i++) {
    const other = connected.at(-1) === 'replica:1' ? 2 : 1;
    transport.followLeader({ id: other, address: `replica:${other}`, removed: true });
    await clock.advance(100);
  }
  assert.equal(connected.at(-1), 'replica:3');
  transport.close();
});

for (const [incompatible, expected] of [
  ['discovered:2', []],
  ['configured:1', ['ERAFT_VERSION']],
] as const) {
  test(`only the configured endpoints decide whether a failure is permanent (${incompatible} is incompatible)`, async () => {
    const clock = new VirtualClock();
    const dial: Dial = ({ address }, events) => {
      clock.after(0, () => {
        if (address !== incompatible) return events.onClosed('connection refused');
        events.onOpen();
        events.onMessage(encodeError(new EraftError('ERAFT_VERSION', 'too old'), 1, 0), /* binary */ true);
      });
      return { send: noop, ping: noop, close: noop, terminate: noop };
    };
    const codes = new Set<string>();
    const listener = { onConnected: noop, onDisconnected: noop, onConnectFailed: noop, onLeader: noop, onEnded: noop };
    const options = {
      endpoints: ['configured:1'],
      cluster: undefined,
      name: '',
      slowConnectMs: 1_000,
      silenceMs: 60_000,
    };
    const transport = new NetworkTransport(
      { ...options, clock, random: () => 0.5, dial },
      { ...listener, onPermanentFailure: ({ code }) => codes.add(code) },
    );
    transport.updateEndpoints('discovered:2', /* isComplete */ true);
    transport.open(IGNORE_EVENTS);
    await clock.advance(10_000);
    assert.deepEqual([...codes], expected);
    transport.close();
  });
}

test('removing a certificate authority ends a handshake that is in progress', async () => {
  const clock = new VirtualClock();
  const connected: number[] = [];
  let dialCount = 0;
  const dial: Dial = (_, events) => {
    const welcome = encodeWelcome(welcomeFrom(++dialCount));
    const timer = clock.after(10, () => {
      events.onOpen();
      events.onMessage(welcome, /* binary */ true);
    });
    return { send: noop, ping: noop, close: () => timer.cancel(), terminate: () => timer.cancel() };
  };
  const watch: TlsContext['watch'] = (onReload) => {
    clock.after(5, () => onReload?.(/* caRemoved */ true));
    return noop;
  };
  const listener = { onDisconnected: noop, onConnectFailed: noop, onLeader: noop, onEnded: noop };
  const options = { endpoints: ['node:1'], cluster: undefined, name: '', slowConnectMs: 1_000, silenceMs: 60_000 };
  const transport = new NetworkTransport(
    { ...options, clock, random: () => 0.5, dial, tls: { watch } as TlsContext },
    { ...listener, onConnected: ({ node }) => void connected.push(node), onPermanentFailure: noop },
  );
  transport.open(IGNORE_EVENTS);
  await clock.advance(1_000);
  assert.deepEqual(connected, [2]);
  transport.close();
});

test('an endpoint that never responds does not delay the connection to one that returns after a long outage', async () => {
  const clock = new VirtualClock();
  const OUTAGE_MS = 120_000;
  const silentSockets = new Set<object>();
  const dial: Dial = ({ address }, events) => {
    if (address === 'silent:1') silentSockets.add(events);
    else if (clock.now() < OUTAGE_MS) clock.after(0, () => events.onClosed('refused'));
    else clock.after(0, () => events.onMessage(encodeWelcome(welcomeFrom(2)), /* binary */ true));
    assert.ok(silentSockets.size <= 2);
    return { send: noop, ping: noop, close: noop, terminate: () => silentSockets.delete(events) };
  };
  const onConnected = mock.fn();
  const transport = new NetworkTransport(
    {
      endpoints: ['silent:1', 'live:2'],
      cluster: undefined,
      name: '',
      slowConnectMs: 2_000,
      silenceMs: 60_000,
      clock,
      random: seededRandom(1),
      dial,
    },
    {
      onConnected,
      onDisconnected: noop,
      onConnectFailed: noop,
      onLeader: noop,
      onEnded: noop,
      onPermanentFailure: noop,
    },
  );
  transport.open(IGNORE_EVENTS);
  await clock.advance(OUTAGE_MS + 4_100);
  assert.deepEqual([onConnected.mock.callCount(), silentSockets.size], [1, 0]);
  transport.close();
});
