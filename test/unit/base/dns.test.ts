import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../ts/base/clock.js';
import { HostResolver } from '../../../ts/base/dns.js';
import { VirtualClock } from '../../support/client/virtual-clock.js';

/** The name server's `answer` is an address or an error code. */
function setUp(delayMs: number) {
  const clock = new VirtualClock();
  const server = { answer: '10.0.0.1', queries: 0 };
  const resolver = new HostResolver(clock, async () => {
    server.queries++;
    await sleep(clock, delayMs);
    if (server.answer.startsWith('E')) throw Object.assign(new Error(), { code: server.answer });
    return [{ address: server.answer, family: 4 }];
  });
  const resolveWithin = async (ms: number): Promise<unknown> => {
    const result = resolver.resolve('node').then(
      ([first]) => first?.address,
      ({ code }) => code,
    );
    await clock.advance(ms);
    return await Promise.race([result, 'pending']);
  };
  return { clock, server, resolveWithin };
}

test('attempts share a slow lookup, and use the last good address until a changed one arrives', async () => {
  const { clock, server, resolveWithin } = setUp(5_000);
  for (const expected of ['pending', 'pending', '10.0.0.1', '10.0.0.1'])
    assert.equal(await resolveWithin(2_000), expected);
  assert.equal(server.queries, 1);
  server.answer = '10.0.0.2';
  await clock.advance(5_000);
  assert.equal(await resolveWithin(400), '10.0.0.1');
  await clock.advance(5_000);
  assert.deepEqual([await resolveWithin(1), server.queries], ['10.0.0.2', 2]);
});

test('a quick answer is used at once, and only a failure of the name servers keeps the last good address', async () => {
  const { server, resolveWithin } = setUp(5);
  for (const [answer, expected = answer] of [
    ['10.0.0.1'],
    ['10.0.0.2'],
    ['EAI_AGAIN', '10.0.0.2'],
    ['ENOTFOUND'],
    ['EAI_AGAIN'],
  ] as const) {
    server.answer = answer;
    assert.equal(await resolveWithin(10), expected);
  }
});

test('each attempt starts with another address of a name', async () => {
  const addresses = [1, 2, 3].map((host) => ({ address: `10.0.0.${host}`, family: 4 }));
  const resolver = new HostResolver(new VirtualClock(), async () => addresses);
  for (const first of [...addresses, ...addresses]) assert.equal((await resolver.resolveForAttempt('all'))[0], first);
});
