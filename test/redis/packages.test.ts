// Runs third-party Redis packages before, during and after a leader crash, and checks that no acknowledged write is
// lost.
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { Redis } from 'ioredis';
import { parseHostPort } from '../../ts/transport/address.js';
import { ProcessCluster } from '../support/process-cluster.js';
import { HOST, heard } from '../support/redis.js';
import { PACKAGES, type Way, type Work } from './packages.js';

async function start(t: TestContext, bySentinel: boolean) {
  const cluster = await ProcessCluster.start({ flags: ['--redis-listen', `${HOST}:0`] });
  const closers: (() => unknown)[] = [];
  t.after(async () => {
    await Promise.allSettled(closers.reverse().map(async (close) => await close()));
    await cluster.stop();
  });
  await cluster.membershipKnown();
  const leader = await cluster.leader();
  const { nodes } = await (await cluster.client()).status();
  const doors = nodes.map(({ redisAddress = '' }) => parseHostPort(redisAddress));
  const ports = doors.filter((_, i) => i + 1 !== leader).map(({ port }) => port);
  const way: Way = { ports, sentinels: bySentinel ? doors : undefined, atEnd: (close) => closers.push(close) };
  return { way, replaceLeader: () => cluster.kill(leader).then(() => cluster.leader(leader)) };
}

for (const bySentinel of [false, true]) {
  const title = bySentinel
    ? 'clients that found it through SENTINEL continue at the new leader'
    : 'clients of a follower see no errors';
  test(`when the leader is killed, ${title}`, { timeout: 120_000 }, async (t) => {
    const { way, replaceLeader } = await start(t, bySentinel);
    let [names, isReplaced] = [0, false];
    const goOn = async (work: Work, first: Awaited<ReturnType<Work>>): Promise<void> => {
      const checks = [first];
      for (let isDone = false; !isDone; await new Promise(setImmediate)) {
        const isLast = isReplaced;
        try {
          checks.push(await work(`n${names++}`));
          isDone = isLast;
        } catch (error) {
          if (!bySentinel || t.signal.aborted) throw error;
        }
      }
      for (const check of checks) await check();
    };
    const ready = [];
    for (const [name, setUp] of Object.entries(PACKAGES)) {
      const work = await setUp(way);
      ready.push({ name, work, first: await work(`n${names++}`) });
    }
    const running = ready.map(({ name, work, first }) => ({
      name,
      failure: goOn(work, first).catch((error) => error),
    }));
    await ready[0]?.work('all are busy');
    await replaceLeader();
    isReplaced = true;
    for (const { name, failure } of running) await t.test(name, async () => assert.ifError(await failure));
  });
}

test('when the leader is killed, each INCR applies once, and messages reach another node once and in order', async (t) => {
  const { way, replaceLeader } = await start(t, false);
  const [redis, subscriber, sentinel] = [0, 1, 1].map((node) => new Redis(way.ports[node] ?? 0, HOST)) as [
    Redis,
    Redis,
    Redis,
  ];
  for (const client of [redis, subscriber, sentinel]) way.atEnd(() => client.disconnect());
  await sentinel.call('sentinel', 'master', 'm');
  await sentinel.subscribe('+switch-master');
  await subscriber.subscribe('c');
  assert.deepEqual(await redis.pubsub('NUMSUB', 'c', 'd'), ['c', 1, 'd', 0]);
  const numbers = Array.from({ length: 3_000 }, (_, i) => i + 1);
  const [messages, switched] = [heard(subscriber, numbers.length), heard(sentinel, 1)];
  const counted = numbers.map(async (n) => (await Promise.all([redis.incr('n'), redis.publish('c', `${n}`)]))[0]);
  await counted[0];
  await replaceLeader();
  assert.deepEqual(await Promise.all(counted), numbers);
  assert.deepEqual(
    await messages,
    numbers.map((n) => `c ${n}`),
  );
  assert.match(String(await switched), new RegExp(`^\\+switch-master m .* (${way.ports.join('|')})$`));
});
