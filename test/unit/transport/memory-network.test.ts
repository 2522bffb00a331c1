// Tests the in-memory network in virtual time. It must behave like the TCP network.
//
// A hello is the frame that opens a connection between peers. It carries the sender's feature level, and `announce()` sends
// a new one to all connected peers.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PeerHello } from '../../../ts/proto/peer-hello.js';
import { ProcessClock, VirtualTime } from '../../../ts/simulation/virtual-clock.js';
import { MemoryHub } from '../../../ts/transport/memory-network.js';
import type { NetworkHandler } from '../../../ts/transport/network.js';

/** A handler that sends its level in each hello, and records the levels in the hellos that it receives. */
class LevelRecorder implements NetworkHandler {
  level = 0;
  readonly receivedLevels: number[] = [];
  readonly #id: number;

  constructor(id: number) {
    this.#id = id;
  }

  /** Builds a hello for node `to`. Only `levelMax` matters to the test; the other fields are valid placeholders. */
  hello(to: number): PeerHello {
    const clusterAndAddresses = { bootstrapId: 'f', cluster: 'c', clientAddress: undefined, peerAddress: undefined };
    const incarnations = { incarnation: '1'.repeat(16), knownIncarnation: null, confirmedIncarnation: null };
    const identity = {
      node: this.#id,
      directoryId: `${this.#id}`.padStart(16, '0'),
      to,
      isUninitialized: false,
      knownDirectoryId: null,
    };
    return {
      version: '1.2.3',
      levelMax: this.level,
      ...clusterAndAddresses,
      ...incarnations,
      ...identity,
      frameBytesMax: 1,
      labels: {},
    };
  }

  /** Accepts every hello: null means that there is no reason to refuse it. */
  validateHello(): null {
    return null;
  }

  onJoinRequest(): void {}

  onHello({ levelMax }: PeerHello): void {
    this.receivedLevels.push(levelMax);
  }

  onConnected(): void {}
  onPeerError(): void {}
  onListenStatus(): void {}
  onFrame(): void {}
}

for (const healAll of [false, true]) {
  test(`hellos that are sent during a partition arrive as one current hello after healing (${healAll ? 'all' : 'one way'})`, async () => {
    const time = new VirtualTime();
    const hub = new MemoryHub({
      clock: new ProcessClock(time),
      random: () => 0,
      delayMs: 1,
      jitterMs: 0,
      queueBytesMax: 1, // Hellos are exempt from the queue limit.
    });
    const [one, two] = [new LevelRecorder(1), new LevelRecorder(2)];
    const network = hub.endpoint(1);
    await network.start(one);
    await hub.endpoint(2).start(two);
    assert.deepEqual(two.receivedLevels, [0, 0], 'a second hello must follow the initial exchange');
    hub.partitionOneWay(1, 2);
    // Announces levels 1 and 2. The loop leaves the level at 3, which is never announced.
    for (one.level = 1; one.level < 3; one.level++) network.announce();
    time.runTo(10);
    assert.deepEqual(two.receivedLevels, [0, 0], 'no hello may arrive during the partition');
    if (healAll) hub.heal();
    else hub.healOneWay(1, 2);
    // Healing a second time must not deliver another hello.
    hub.heal();
    time.runTo(20);
    assert.deepEqual(two.receivedLevels, [0, 0, 3], 'the hello must carry the current level');
    assert.deepEqual(one.receivedLevels, [0, 0]);
  });
}
