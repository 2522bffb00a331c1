// Runs third-party Redis packages before, during and after a leader crash, and checks that no acknowledged write is
// lost.
//
// Needs: redis-cli
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { Redis } from 'ioredis';
import { createSentinel } from 'redis';
import { parseHostPort } from '../../../ts/transport/address.js';
import { ProcessCluster } from '../../support/process-cluster.js';
import { collectMessages, HOST } from '../../support/redis.js';
import { PACKAGES, type Target, type Workload } from './packages.js';

/**
 * Starts a three-node cluster. `replaceLeader` kills its leader and waits for a new one. With `useSentinel`, clients
 * find the leader through the Redis Sentinel commands, which every node implements.
 */
async function startCluster(t: TestContext, useSentinel: boolean) {
  const cluster = await ProcessCluster.start({ flags: ['--redis-listen', `${HOST}:0`, '--redis-master-name', 'm'] });
  const closers: (() => unknown)[] = [];
  t.after(async () => {
    await Promise.allSettled(closers.reverse().map(async (close) => await close()));
    await cluster.stop();
  });
  await cluster.waitForMembership();
  const leader = await cluster.leader();
  const client = await cluster.client();
  // A busy node may not answer a status request in time. The result then lacks its Redis address, so ask again.
  let { nodes } = await client.status();
  while (nodes.some(({ redisAddress }) => redisAddress === undefined)) ({ nodes } = await client.status());
  const redisAddresses = nodes.map(({ redisAddress = '' }) => parseHostPort(redisAddress));
  // The followers' ports. Node ids start at 1.
  const followerPorts = redisAddresses.filter((_, i) => i + 1 !== leader).map(({ port }) => port);
  const target: Target = {
    ports: followerPorts,
    sentinels: useSentinel ? redisAddresses : undefined,
    addCleanup: (close) => closers.push(close),
  };
  return {
    cluster,
    leader,
    redisAddresses,
    target,
    replaceLeader: () => cluster.kill(leader).then(() => cluster.leader(/* excludedId */ leader)),
  };
}

for (const useSentinel of [false, true]) {
  const title = useSentinel
    ? 'clients that found it through SENTINEL continue at the new leader'
    : 'clients of a follower see no errors';
  test(`when the leader is killed, ${title}`, { timeout: 120_000 }, async (t) => {
    const { target, replaceLeader } = await startCluster(t, useSentinel);
    let [runCount, isLeaderReplaced] = [0, false];
    // A workload writes under a new name, and returns a function that checks that its data still exists. This repeats
    // the workload until a run that began after the failover succeeds, and then calls the checks of all runs.
    const runUntilReplaced = async (workload: Workload, firstCheck: Awaited<ReturnType<Workload>>): Promise<void> => {
      const checks = [firstCheck];
      for (let isDone = false; !isDone; await new Promise(setImmediate)) {
        const beganAfterFailover = isLeaderReplaced;
        try {
          checks.push(await workload(`n${runCount++}`));
          isDone = beganAfterFailover;
        } catch (error) {
          // Sentinel clients are connected to the killed leader, so their runs may fail.
          if (!useSentinel || t.signal.aborted) throw error;
        }
      }
      for (const check of checks) await check();
    };
    const prepared = [];
    for (const [name, setUp] of Object.entries(PACKAGES)) {
      const workload = await setUp(target);
      prepared.push({ name, workload, firstCheck: await workload(`n${runCount++}`) });
    }
    const running = prepared.map(({ name, workload, firstCheck }) => ({
      name,
      failure: runUntilReplaced(workload, firstCheck).catch((error) => error),
    }));
    // One more run gives the loops time to start before the leader is killed.
    await prepared[0]?.workload('all are busy');
    await replaceLeader();
    isLeaderReplaced = true;
    for (const { name, failure } of running) await t.test(name, async () => assert.ifError(await failure));
  });
}

test('when the leader is killed, each INCR applies once, and messages reach another node once and in order', async (t) => {
  const { target, replaceLeader } = await startCluster(t, /* useSentinel */ false);
  const [redis, subscriber, sentinel] = [0, 1, 1].map(
    (followerIndex) => new Redis(target.ports[followerIndex] ?? 0, HOST),
  ) as [Redis, Redis, Redis];
  for (const client of [redis, subscriber, sentinel]) target.addCleanup(() => client.disconnect());
  // Sentinel announces a failover on the channel `+switch-master`, even if no client has asked this node for the
  // master.
  await sentinel.subscribe('+switch-master');
  await subscriber.subscribe('c');
  assert.deepEqual(await redis.pubsub('NUMSUB', 'c', 'd'), ['c', 1, 'd', 0]);
  const numbers = Array.from({ length: 3_000 }, (_, i) => i + 1);
  const [messages, switched] = [collectMessages(subscriber, numbers.length), collectMessages(sentinel, 1)];
  const increments = numbers.map(async (n) => (await Promise.all([redis.incr('n'), redis.publish('c', `${n}`)]))[0]);
  await increments[0];
  await replaceLeader();
  assert.deepEqual(await Promise.all(increments), numbers);
  assert.deepEqual(
    await messages,
    numbers.map((n) => `c ${n}`),
  );
  assert.match(String(await switched), new RegExp(`^\\+switch-master m .* (${target.ports.join('|')})$`));
});

test('node-redis leaves a leader that hangs, and needs time limits only if that is also its first sentinel', async (t) => {
  const { cluster, leader, redisAddresses, target } = await startCluster(t, /* useSentinel */ true);
  const leaderFirst = [...redisAddresses.splice(leader - 1, 1), ...redisAddresses];
  // These options are those of docs/how-to/develop/redis-clients.md.
  const sentinelClientOptions = { pingInterval: 1_000, socket: { socketTimeout: 2_000 } };
  const clients = [
    createSentinel({ name: 'm', sentinelRootNodes: leaderFirst, sentinelClientOptions }),
    createSentinel({ name: 'm', sentinelRootNodes: leaderFirst.toReversed() }),
  ];
  for (const client of clients) {
    target.addCleanup(() => client.destroy());
    await client.on('error', () => undefined).connect();
    await client.set('k', '1');
  }
  cluster.signal(leader, 'SIGSTOP');
  target.addCleanup(() => cluster.signal(leader, 'SIGCONT'));
  assert.deepEqual(await Promise.all(clients.map((client) => client.get('k'))), ['1', '1']);
});
