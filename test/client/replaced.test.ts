// Another cluster answers at some endpoints of a client, and the rest are away. In virtual time and without sockets.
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

/** A client of two endpoints, with a watch. */
async function watching() {
  const clock = new VirtualClock();
  let there: readonly There[] = ['ours', 'ours'];
  let hangUp = NOTHING;
  const dial: Dial = ({ address }, events) => {
    const id = Number(address.at(-1));
    const found = there[id - 1];
    clock.after(1, () => {
      if (found === 'refuses') events.gone('nobody is there');
      if (found === 'refuses' || found === 'silent') return;
      if (found === 'ours') hangUp = () => events.gone('it has stopped');
      events.open();
      events.message(encodeWelcome(welcomeOf(id, found === 'ours' ? CLUSTER : 'e'.repeat(32))), true);
    });
    return { send: NOTHING, ping: NOTHING, close: NOTHING, terminate: NOTHING };
  };
  const environment = { clock, deadlines: clock, random: seededRandom(1), dial };
  const connecting = Client.connect('replica:1,replica:2', { silenceMs: 600_000 }, environment);
  await clock.pass(10);
  const client = await connecting;
  const errors: EraftError[] = [];
  const changes = client.watch({ cursor: `${CLUSTER}~~1.0..`, initial: true })[Symbol.asyncIterator]();
  changes.next().catch((error) => errors.push(error));
  /** The connection breaks, and the endpoints are like this for so long. */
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
  test(`a watch ends when another cluster stays at one endpoint (the other one: ${away})`, async () => {
    const { client, errors, be } = await watching();
    await be(['other', away], 30_000);
    assert.equal(errors[0]?.code, 'ERAFT_WRONG_CLUSTER');
    assertMentions(errors[0].message, 'replica:1');
    assertGolden(`watch ends; the other endpoint: ${away}`, maskNumbers(errors[0].message));
    await be(['other', 'ours'], 10_000);
    assert.equal(client.state, 'connected', 'its cluster was only away');
  });
}

test('a watch outlasts short breaks although one endpoint is of another cluster', async () => {
  const { errors, be } = await watching();
  for (let i = 0; i < 5; i++) {
    await be(['other', 'refuses'], 5_000);
    await be(['other', 'ours'], 30_000);
  }
  assert.deepEqual(errors, []);
});

test('a watch waits however long all endpoints are away', async () => {
  const { errors, be } = await watching();
  await be(['refuses', 'silent'], 120_000);
  assert.deepEqual(errors, []);
});
