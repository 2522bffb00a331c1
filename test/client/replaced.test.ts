// Tests a client when another cluster serves some of its endpoints and the others are unreachable. Runs in virtual
// time, without sockets.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EraftError } from '../../ts/base/errors.js';
import { seededRandom } from '../../ts/base/random.js';
import { Client } from '../../ts/client/client.js';
import type { Dial } from '../../ts/client/network/replica-socket.js';
import { encodeWelcome } from '../../ts/proto/control-frames.js';
import { VirtualClock } from '../support/client/virtual-clock.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, maskNumbers } from '../support/messages.js';
import { CLUSTER, welcomeOf } from './fake-replica.js';

const assertGolden = goldenFile(import.meta.url);

const NOTHING = (): void => undefined;
type There = 'ours' | 'other' | 'refuses' | 'silent';

/** Creates a client with two endpoints and starts a watch. */
async function watching() {
  const clock = new VirtualClock();
  let there: readonly There[] = ['ours', 'ours'];
  let hangUp = NOTHING;
  const dial: Dial = ({ address }, events) => {
    const id = Number(address.at(-1));
    const found = there[id - 1];
    clock.after(1, () => {
      if (found === 'refuses') events.onClosed('connection refused');
      if (found === 'refuses' || found === 'silent') return;
      if (found === 'ours') hangUp = () => events.onClosed('the node stopped');
      events.onOpen();
      events.onMessage(encodeWelcome(welcomeOf(id, found === 'ours' ? CLUSTER : 'e'.repeat(32))), true);
    });
    return { send: NOTHING, ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const environment = { clock, keepAliveClock: clock, random: seededRandom(1), dial };
  const connecting = Client.connect('replica:1,replica:2', { silenceMs: 600_000 }, environment);
  await clock.pass(10);
  const client = await connecting;
  const errors: EraftError[] = [];
  const changes = client.watch({ cursor: `${CLUSTER}~~1.0..`, initial: true })[Symbol.asyncIterator]();
  changes.next().catch((error) => errors.push(error));
  /** Breaks the connection, puts the endpoints into `states`, and advances the clock by `ms`. */
  const be = async (now: readonly There[], ms: number): Promise<void> => {
    there = now;
    hangUp();
    hangUp = NOTHING;
    await clock.pass(ms);
  };
  await clock.pass(30_000);
  return { client, errors, be };
}

for (const away of ['refuses', 'silent'] as const) {
  test(`a watch fails if another cluster keeps serving one endpoint and the other is down (${away})`, async () => {
    const { client, errors, be } = await watching();
    await be(['other', away], 30_000);
    assert.equal(errors[0]?.code, 'ERAFT_WRONG_CLUSTER');
    assertMentions(errors[0].message, 'replica:1');
    assertGolden(`watch ends; the other endpoint: ${away}`, maskNumbers(errors[0].message));
    await be(['other', 'ours'], 10_000);
    assert.equal(client.state, 'connected', 'the client must reconnect when its own cluster returns');
  });
}

test('a watch survives short outages even if one endpoint belongs to another cluster', async () => {
  const { errors, be } = await watching();
  for (let i = 0; i < 5; i++) {
    await be(['other', 'refuses'], 5_000);
    await be(['other', 'ours'], 30_000);
  }
  assert.deepEqual(errors, []);
});

test('a watch keeps waiting while all endpoints are unreachable', async () => {
  const { errors, be } = await watching();
  await be(['refuses', 'silent'], 120_000);
  assert.deepEqual(errors, []);
});
