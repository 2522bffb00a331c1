// Tests a client when another cluster serves some of its endpoints and the others are unreachable. Runs in virtual
// time, without sockets.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { EraftError } from '../../../ts/base/errors.js';
import { seededRandom } from '../../../ts/base/random.js';
import { Client } from '../../../ts/client/client.js';
import type { Dial } from '../../../ts/client/transport/node-socket.js';
import { encodeWelcome } from '../../../ts/proto/connection-frames.js';
import { CLUSTER_ID, welcomeFrom } from '../../support/client/fake-node.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, maskNumbers } from '../../support/messages.js';

const assertGolden = goldenFile(import.meta.url);

const noop = (): void => undefined;
/** An endpoint serves the client's cluster, serves another cluster, refuses connections, or never responds. */
type EndpointState = 'ours' | 'other' | 'refuses' | 'silent';

/**
 * Creates a client with the endpoints `replica:1` and `replica:2`, and starts a watch. The watch's error, if any, is
 * added to `errors`.
 */
async function clientWithWatch() {
  const clock = new VirtualClock();
  let endpointStates: readonly EndpointState[] = ['ours', 'ours'];
  let disconnect = noop;
  const dial: Dial = ({ address }, events) => {
    const id = Number(address.at(-1));
    const state = endpointStates[id - 1];
    clock.after(1, () => {
      if (state === 'refuses') events.onClosed('connection refused');
      if (state === 'refuses' || state === 'silent') return;
      if (state === 'ours') disconnect = () => events.onClosed('the node stopped');
      events.onOpen();
      events.onMessage(
        encodeWelcome(welcomeFrom(id, state === 'ours' ? CLUSTER_ID : 'e'.repeat(32))),
        /* binary */ true,
      );
    });
    return { send: noop, ping: noop, close: noop, terminate: noop };
  };
  const environment = { clock, keepAliveClock: clock, random: seededRandom(1), dial };
  // The fake nodes do not answer pings, so `silenceMs`, the idle time before a ping, must outlast the test.
  const connecting = Client.connect('replica:1,replica:2', { silenceMs: 600_000 }, environment);
  await clock.advance(10);
  const client = await connecting;
  const errors: EraftError[] = [];
  // A hand-written cursor (the position from which a watch resumes): position 0 of shard 1, for all keys.
  const changes = client.watch({ cursor: `${CLUSTER_ID}~~1.0..`, initial: true })[Symbol.asyncIterator]();
  changes.next().catch((error) => errors.push(error));
  /** Breaks the connection, puts the endpoints into `states`, and advances the clock by `ms`. */
  const setEndpointsFor = async (states: readonly EndpointState[], ms: number): Promise<void> => {
    endpointStates = states;
    disconnect();
    disconnect = noop;
    await clock.advance(ms);
  };
  await clock.advance(30_000);
  return { client, errors, setEndpointsFor };
}

for (const downState of ['refuses', 'silent'] as const) {
  test(`a watch fails if another cluster keeps serving one endpoint and the other is down (${downState})`, async () => {
    const { client, errors, setEndpointsFor } = await clientWithWatch();
    await setEndpointsFor(['other', downState], 30_000);
    assert.equal(errors[0]?.code, 'ERAFT_WRONG_CLUSTER');
    assertMentions(errors[0].message, 'replica:1');
    assertGolden(`watch ends; the other endpoint: ${downState}`, maskNumbers(errors[0].message));
    await setEndpointsFor(['other', 'ours'], 10_000);
    assert.equal(client.state, 'connected', 'the client must reconnect when its own cluster returns');
  });
}

test('a watch survives short outages even if one endpoint belongs to another cluster', async () => {
  const { errors, setEndpointsFor } = await clientWithWatch();
  for (let i = 0; i < 5; i++) {
    await setEndpointsFor(['other', 'refuses'], 5_000);
    await setEndpointsFor(['other', 'ours'], 30_000);
  }
  assert.deepEqual(errors, []);
});

test('a watch keeps waiting while all endpoints are unreachable', async () => {
  const { errors, setEndpointsFor } = await clientWithWatch();
  await setEndpointsFor(['refuses', 'silent'], 120_000);
  assert.deepEqual(errors, []);
});
