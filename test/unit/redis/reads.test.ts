// Tests the Redis reads that bypass the log, on a shard's leader, on a follower, and on a node without a replica.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';

const END = '$3\r\nend\r\n';
const bulk = (text: string): string => `$${text.length}\r\n${text}\r\n`;
const ELEMENT = 'x'.repeat(100_000);
const ELEMENT_COUNT = 15;
/** One user may take three quarters of a listener's 24 slots for streamed replies (stream-slots.ts). */
const STREAMS_PER_USER_MAX = 18;

function connect(harness: ShardedHarness, node: number) {
  const { socket, received } = harness.connectRedis(node);
  const send = async (...lines: string[]): Promise<string> => {
    socket.send(`${lines.join('\r\n')}\r\necho end\r\n`);
    await harness.runUntil(() => received.at(-1)?.endsWith(END) === true, 'the replies');
    return received.splice(0).join('').slice(0, -END.length);
  };
  return { socket, received, send };
}

async function pushLongList(harness: ShardedHarness): Promise<void> {
  await harness.runUntilDone(harness.client.redis('RPUSH', 'list', ...Array<string>(ELEMENT_COUNT).fill(ELEMENT)));
}

const openSnapshots = ({ sim }: ShardedHarness): number =>
  sim.ids.reduce((sum, id) => sum + (sim.kvNode(id).metrics().storage?.storeReadSnapshots ?? 0), 0);

for (const leaseMs of [null, 1_000])
  test(`${leaseMs ? 'with' : 'without'} leases, every node reads the latest write, and writes nothing for it`, async () => {
    await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: 'm' });
    const kv = harness.client;
    await harness.waitForStablePlacement();
    await harness.runUntilDone(kv.cluster.setReadLease(leaseMs));
    const connections = harness.sim.ids.map((id) => connect(harness, id));
    const writes = {
      'hget h f': (value: string) => kv.redis('HSET', 'h', 'f', value),
      'get k': (value: string) => kv.put('k', value),
      // The script declares another key than it reads.
      'eval_ro "return redis.call([[get]], [[k]])" 1 h': (value: string) => kv.put('k', value),
    };
    const revision = async () => (await harness.runUntilDone(kv.put('a', ''))).revision;
    let count = 0;
    for (const [read, write] of Object.entries(writes))
      for (const { send } of [...connections, ...connections]) {
        await send('hlen h');
        await harness.runFor(200);
        const before = await revision();
        await harness.runUntilDone<unknown>(write(String(++count)));
        assert.equal(await send(read), bulk(String(count)), read);
        // The first `redis` call of a client may register a session.
        if (count > 1) assert.equal(await revision(), before + 2);
      }
    const leaseReads = harness.sim.ids.map((id) => harness.sim.kvNode(id).metrics().leaseReads);
    assert.equal(leaseReads.filter((reads) => reads > 0).length, leaseMs ? 3 : 0);
  });

test('every node streams a long list from one snapshot, although it is deleted meanwhile', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: 'm' });
  await harness.waitForStablePlacement();
  // A replica that has yet to learn of its removal forwards to a former leader, and so loses the snapshot.
  const replicaCount = () => harness.sim.nodes.flatMap(({ multiRaft }) => multiRaft?.replicas ?? []).length;
  // The meta group has four replicas, and each of the two shards has three.
  await harness.runUntil(() => replicaCount() === 4 + 2 * 3, 'the removed replicas to stop');
  const expected = `*${ELEMENT_COUNT}\r\n${bulk(ELEMENT).repeat(ELEMENT_COUNT)}`;
  for (const id of harness.sim.ids) {
    await pushLongList(harness);
    const { socket, received, send } = connect(harness, id);
    socket.send('lrange list 0 -1\r\n');
    await harness.runUntil(() => received.length > 0, 'the first part');
    assert.ok((received[0]?.length ?? 0) < expected.length / 2);
    await harness.runUntilDone(harness.client.delete('list'));
    assert.ok((await send('llen list')) === `${expected}:0\r\n`);
    assert.equal(openSnapshots(harness), 0);
  }
});

test('readers that stall are disconnected, which frees their snapshots for those that wait', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '' });
  await pushLongList(harness);
  const stalled = Array.from({ length: STREAMS_PER_USER_MAX + 8 }, () => connect(harness, 1));
  for (const { socket } of stalled) {
    socket.isReading = false;
    socket.send('lrange list 0 -1\r\n');
  }
  await harness.runFor(1_000);
  assert.equal(openSnapshots(harness), STREAMS_PER_USER_MAX);
  assert.equal(await connect(harness, 1).send('llen list'), `:${ELEMENT_COUNT}\r\n`);
  // A reader is disconnected after it has stalled for 30 s.
  await harness.runFor(31_000);
  assert.equal(openSnapshots(harness), 8);
  await harness.runFor(31_000);
  assert.equal(openSnapshots(harness), 0);
});

test("the streamed replies of all nodes leave some of the leader's snapshots to scans", async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4, splits: '' });
  await pushLongList(harness);
  const stalled = harness.sim.ids.flatMap((id) =>
    Array.from({ length: STREAMS_PER_USER_MAX }, () => connect(harness, id)),
  );
  for (const { socket } of stalled) {
    socket.isReading = false;
    socket.send('lrange list 0 -1\r\n');
  }
  await harness.runFor(2_000);
  // The four nodes ask for 72 snapshots, and the leader has 64 (`readSnapshotsMax`).
  assert.ok(openSnapshots(harness) >= 48 && openSnapshots(harness) <= 60, `${openSnapshots(harness)} are open`);
});

test('many reads between pipelined writes go through the log only if their replies are small', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '' });
  const { send } = connect(harness, 1);
  await send(`set large ${'x'.repeat(5_000)}`, 'incr small');
  await send('strlen large'); // Makes the replica write its apply batch, which an estimate does not see.
  const revision = async () => (await harness.runUntilDone(harness.client.put('marker', ''))).revision;
  const countLoggedRequests = async (read: string): Promise<number> => {
    const before = await revision();
    await send('set a 1', ...Array<string>(70).fill(read), 'set a 2');
    return (await revision()) - before - 1;
  };
  const counts = [];
  for (const read of ['get small', 'get large', 'getrange large 0 -1', 'eval_ro "return 1" 0'])
    counts.push(await countLoggedRequests(read));
  // A request holds up to seven GETs, and the SET before or after them, so 70 small GETs take ten. Of the other reads,
  // only the first 32 go through the log (`JOINED_UNCHECKED_MAX`). The large GETs take five requests, and the last SET
  // another. Each GETRANGE or script is a request of its own, and so are the two SETs around them.
  assert.deepEqual(counts, [10, 6, 34, 34]);
});

test('the TTL of a collection runs down on an idle shard, and the collection is gone at its end', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 3, splits: '' });
  const { send } = connect(harness, 1);
  await send('hset h f v', 'pexpire h 3000');
  await harness.runFor(900);
  assert.equal(await send('ttl h', 'hget h f'), `:2\r\n${bulk('v')}`);
  await harness.runFor(2_110);
  assert.equal(await send('ttl h', 'hget h f'), ':-2\r\n$-1\r\n');
});

test('a message that arrives during a streamed reply follows it', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '' });
  await pushLongList(harness);
  const { socket, received, send } = connect(harness, 1);
  await send('hello 3', 'subscribe news');
  socket.send('lrange list 0 -1\r\n'.repeat(8));
  await harness.runUntilDone(harness.client.redis('EVAL', "return redis.call('publish', 'news', ARGV[1])", 0, ELEMENT));
  const message = `>3\r\n${['message', 'news', ELEMENT].map(bulk).join('')}`;
  await harness.runUntil(() => received.slice(-3).join('').endsWith(message), 'the message');
  assert.ok(received.join('') === `*${ELEMENT_COUNT}\r\n${bulk(ELEMENT).repeat(ELEMENT_COUNT)}`.repeat(8) + message);
});

// Only about one seed in four has a schedule in which the requests could be reordered. Any change of timing in the
// product changes which ones do.
for (let seed = 1; seed <= 20; seed++)
  test(`reads between pipelined writes keep their place during the store's first split, seed ${seed}`, async () => {
    await using harness = await ShardedHarness.open({ seed, nodes: 3, splits: '' });
    const { sim } = harness;
    /** The greatest length on any node. Zero while the key's shard is being created, or the key is locked. */
    const lengthOf = (key: string): number => {
      const values = sim.ids.map((id) => sim.kvNode(id).service.cachedReads.tryRead(key, /* isLinearizable */ false));
      return values.includes(null) ? 0 : Math.max(...values.map((value) => value?.length ?? 0));
    };
    // Each connection appends to two keys, which the split separates. The reads make the order of the writes strict.
    const clients = sim.ids.map((id) => ({ ...connect(harness, id), first: `z${id}`, second: `a${id}` }));
    const assertOrder = (): void => {
      for (const { first, second } of clients) {
        const [earlier, later] = [lengthOf(first), lengthOf(second)];
        if (earlier > 0 && later > 0) assert.ok(later <= earlier && earlier <= later + 1, `${earlier} and ${later}`);
      }
    };
    const ROUNDS = 60;
    let split: Promise<unknown> | undefined;
    for (let round = 0; round < ROUNDS; round++) {
      if (round === 10) split = harness.client.cluster.split('m');
      for (const { socket, first, second } of clients)
        socket.send(`append ${first} x\r\nstrlen ${second}\r\nappend ${second} x\r\nstrlen ${first}\r\n`);
      await harness.runFor(1);
      assertOrder();
    }
    const expected = Array.from({ length: ROUNDS }, (_, i) => [i + 1, i, i + 1, i + 1].map((n) => `:${n}\r\n`))
      .flat()
      .join('');
    await harness.runUntil(() => {
      assertOrder();
      return clients.every(({ received }) => received.join('').length >= expected.length);
    }, 'all replies');
    for (const { received } of clients) assert.equal(received.join(''), expected);
    await harness.runUntilDone(split as Promise<unknown>);
  });

test('the reads of several connections share a native call, and each gets only its own replies and errors', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '' });
  await pushLongList(harness);
  const expected = {
    'get a': bulk('1'),
    'llen a': '-WRONGTYPE Operation against a key holding the wrong kind of value\r\n',
    'lrange list 0 -1': `*${ELEMENT_COUNT}\r\n${bulk(ELEMENT).repeat(ELEMENT_COUNT)}`,
    'get b\r\nget absent\r\nmget a b': `${bulk('2')}$-1\r\n*2\r\n${bulk('1')}${bulk('2')}`,
  };
  const clients = Object.entries(expected).map(([lines, reply]) => ({ ...connect(harness, 1), lines, reply }));
  for (const { send } of clients) await send('mset a 1 b 2', 'dbsize');
  const { clock, storage } = harness.sim.node(1);
  const calls = t.mock.method(storage?.stateMachine ?? assert.fail(), 'readAcknowledged').mock;
  clock?.pause();
  for (const { socket, lines } of clients) socket.send(`${lines}\r\n`);
  await harness.runFor(20);
  clock?.resume();
  await harness.runUntil(() => clients.every(({ received, reply }) => received.join('') === reply), 'the replies');
  assert.equal(calls.callCount(), 1);
});

for (const { size, value, callCount } of [
  // The first call has four reads, because the size of their replies is not known yet.
  { size: 'small', value: 'x', callCount: 2 },
  // Each later call has two reads, whose replies just exceed its target of 128 KiB.
  { size: 'large', value: ELEMENT, callCount: 1 + 8 },
])
  test(`the ${size} replies of twenty connections take ${callCount} native calls`, async (t) => {
    await using harness = await ShardedHarness.open({ seed: 1, nodes: 1, splits: '' });
    await harness.runUntilDone(harness.client.put('k', value));
    const clients = Array.from({ length: 20 }, () => connect(harness, 1));
    for (const { send } of clients) await send('get k');
    const { clock, storage } = harness.sim.node(1);
    const calls = t.mock.method(storage?.stateMachine ?? assert.fail(), 'readAcknowledged').mock;
    clock?.pause();
    for (const { socket } of clients) socket.send('get k\r\n');
    await harness.runFor(20);
    clock?.resume();
    await harness.runUntil(() => clients.every(({ received }) => received.join('') === bulk(value)), 'the replies');
    assert.equal(calls.callCount(), callCount);
  });
