// Tests watches and key expiry while nodes and shards change, with the production client and nodes in virtual time. A
// *cursor* is a position from which a watch can resume. With `initial: true`, a watch first delivers the current values
// and then a `ready` event.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LIMITS } from '../../../ts/base/limits.js';
import type { Watch } from '../../../ts/client/key-value.js';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, goldenErrors } from '../../support/messages.js';
import { replicaOf } from '../../support/scenarios/store-damage.js';
import { seededTest, seeds } from '../../support/seeds.js';
import { DIGIT_KEYS, ShardedHarness } from '../../support/simulated/sharded-harness.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** Returns an array to which the watch's events, and its error code if it fails, are appended in the background. */
function collectEvents(watch: Watch<string, string>): string[] {
  const events: string[] = [];
  const run = async (): Promise<void> => {
    for await (const change of watch)
      events.push(
        change.type === 'put'
          ? `${change.key}=${change.value.trim()}`
          : 'key' in change
            ? `${change.key} gone`
            : change.type,
      );
  };
  run().catch((error) => events.push(error.code));
  return events;
}

/** Returns the cursor of a watch's first batch, and ends the watch. */
async function cursorOf(harness: ShardedHarness, watch: Watch<string, string>): Promise<string> {
  const batches = watch.batches()[Symbol.asyncIterator]();
  const { value } = await harness.runUntilDone(batches.next());
  await batches.return?.();
  return value.cursor;
}

for (const seed of seeds(1, 2)) {
  seededTest(
    'a watch delivers every change once and in order across splits, moves and power failures',
    seed,
    async () => {
      await using harness = await ShardedHarness.open({ seed, nodes: 3, splits: '' });
      const watcher = (await harness.connect()).as('utf8', 'utf8');
      const cursor = await cursorOf(harness, watcher.watch({ gte: '2', lt: '8' }));
      const liveEvents = collectEvents(watcher.watch({ gte: '2', lt: '8', cursor }));
      let [rounds, isWriting] = [0, true];
      const writing = (async () => {
        for (; isWriting; rounds++)
          await Promise.all([...DIGIT_KEYS.map((key) => harness.textKv.increment(key)), harness.sleep(50)]);
      })();
      // Injects network faults between nodes, and resets client connections at random.
      harness.unreliable = true;
      for (const key of '51937') await harness.runUntilDone(harness.cluster.split(key));
      harness.unreliable = false;
      await harness.crash(1, 2, 3);
      await harness.start(1, 2, 3);
      const newNodes = [await harness.addNode(), await harness.addNode(), await harness.addNode()];
      for (const { id } of (await harness.fetchShards()).shards)
        await harness.runUntilDone(harness.cluster.move(id, newNodes));
      isWriting = false;
      await harness.runUntilDone(writing);
      // The nodes that now serve the shards received their change logs in Raft snapshots.
      const replayedEvents = collectEvents(
        (await harness.connect()).as('utf8', 'utf8').watch({ gte: '2', lt: '8', cursor }),
      );
      await harness.runFor(3_000);
      const expected = [...'234567'].flatMap((key) => Array.from({ length: rounds }, (_, i) => `${key}=${i + 1}`));
      for (const events of [liveEvents, replayedEvents])
        assert.deepEqual(
          // The sort is stable: it groups the events by key, and keeps the order of each key's changes.
          events.toSorted((a, b) => a.charCodeAt(0) - b.charCodeAt(0)),
          expected,
        );
    },
  );
}

test('a watch with initial: true misses nothing when keys change and the shard splits between its initial pages', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 3, splits: '' });
  const kv = harness.textKv;
  for (const key of DIGIT_KEYS)
    for (const suffix of 'abcd') await harness.runUntilDone(kv.put(key + suffix, ' '.repeat(50_000)));
  // The 40 large values make the initial scan take several pages. With the 10 counters, there are 50 keys.
  const batches = kv.watch({ initial: true }).batches()[Symbol.asyncIterator]();
  const valuesByKey = new Map<string, string[]>();
  const splits = [...'8145'];
  let [round, readyCount] = [0, 0];
  // Each round splits a shard and increments every counter, so the counters equal `round`. Read until the watch has
  // delivered `ready` and these values.
  while (readyCount === 0 || DIGIT_KEYS.some((key) => valuesByKey.get(key)?.at(-1) !== `${round}`)) {
    for (const { type, key, value } of (await harness.runUntilDone(batches.next())).value.changes) {
      if (type === 'put') valuesByKey.set(key, [...(valuesByKey.get(key) ?? []), value.trim()]);
      // The only other event is a single `ready`, after all 50 keys.
      else assert.deepEqual([type, ++readyCount, valuesByKey.size], ['ready', 1, 50]);
    }
    if (round === splits.length) continue;
    await harness.runUntilDone(harness.cluster.split(splits[round++] ?? ''));
    await harness.runUntilDone(Promise.all(DIGIT_KEYS.map((key) => kv.increment(key))));
  }
  // Each counter (a one-character key) must show consecutive values up to 4. Every other key must appear exactly once.
  for (const [key, values] of valuesByKey)
    assert.ok(key.length === 1 ? '1234'.endsWith(values.join('')) : values.length === 1, `${key}: ${values}`);
});

test('an idle watch outlives the change log retention, while an expired cursor gets ERAFT_HISTORY_LOST or a reset', async () => {
  await using harness = await ShardedHarness.open({
    seed: 4,
    nodes: 3,
    splits: '',
    options: { heartbeatIntervalMs: 1_000, electionTimeoutMs: 5_000 },
  });
  const kv = harness.textKv;
  const cursor = await cursorOf(harness, kv.watch({ key: 'k' }));
  const idleWatchEvents = collectEvents(kv.watch({ key: 'k' }));
  for (let ms = 0; ms < 2.2 * LIMITS.changeLogRetentionMs; ms += 5_000) {
    await harness.runUntilDone(kv.put('other', ''));
    harness.sim.run(5_000);
  }
  await harness.runUntilDone(kv.put('k', 'v'));
  // The cursor has expired. With `initial`, the watch sends `reset` and starts over instead of failing.
  const resumedWatchEvents = [false, true].map((initial) => collectEvents(kv.watch({ key: 'k', cursor, initial })));
  await harness.runFor(2_000);
  assert.deepEqual(
    [idleWatchEvents, ...resumedWatchEvents],
    [['k=v'], ['ERAFT_HISTORY_LOST'], ['reset', 'k=v', 'ready']],
  );
});

test('a cursor beyond the end of the change log gets ERAFT_HISTORY_LOST or a reset, instead of skipping changes', async () => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 3, splits: '' });
  const kv = harness.textKv;
  // A cursor is ahead like this if the store was rolled back to an older copy. Its position follows the group id.
  const cursor = (await cursorOf(harness, kv.watch({ key: 'k' }))).replace(/~1\.\d+\./, '~1.1000000.');
  await harness.runUntilDone(kv.put('k', 'v'));
  const events = [false, true].map((initial) => collectEvents(kv.watch({ key: 'k', cursor, initial })));
  await harness.runFor(2_000);
  assert.deepEqual(events, [['ERAFT_HISTORY_LOST'], ['reset', 'k=v', 'ready']]);
});

test('a watch ends when its signal aborts, its iterator returns, or its client closes', async () => {
  await using harness = await ShardedHarness.open({ seed: 5, nodes: 3, splits: '5' });
  const abortController = new AbortController();
  const aborted = collectEvents(harness.textKv.watch({ signal: abortController.signal }));
  const [returnedIterator, closedIterator] = [1, 2].map(() => harness.textKv.watch()[Symbol.asyncIterator]());
  const finalResults = Promise.all([returnedIterator?.next(), closedIterator?.next()]);
  await harness.runFor(100);
  abortController.abort();
  await harness.runUntilDone(Promise.resolve(returnedIterator?.return?.()));
  await harness.runUntilDone(harness.client.close());
  assert.deepEqual([aborted, (await finalResults).map((end) => end?.done)], [['ERAFT_ABORTED'], [true, true]]);
});

for (const nodes of [1, 5]) {
  test(`an aborted watch frees its slot at once in a ${nodes}-node cluster`, async () => {
    await using harness = await ShardedHarness.open({ seed: 5, nodes, splits: '5', spreadLeaders: true });
    const countWatchers = (): number =>
      harness.sim.ids.reduce((sum, id) => sum + harness.sim.kvNode(id).metrics().watchers, 0);
    // The first round is forwarded to the shards' leaders, and the second uses the client's connections to them.
    for (const waitMs of [150, 5_000]) {
      const abortController = new AbortController();
      for (const key of DIGIT_KEYS) collectEvents(harness.textKv.watch({ key, signal: abortController.signal }));
      await harness.runFor(waitMs);
      assert.equal(countWatchers(), DIGIT_KEYS.length);
      abortController.abort();
      await harness.runFor(10);
      assert.equal(countWatchers(), 0);
      await harness.runFor(1_000);
    }
  });
}

test('a key expires on time without writes, across a split and a restart, and downtime counts toward its TTL', async () => {
  await using harness = await ShardedHarness.open({ seed: 6, nodes: 3, splits: '' });
  const kv = harness.textKv;
  await harness.runUntilDone(kv.put('soon', '', { ttlMs: 20 }));
  await harness.runFor(20);
  assert.equal(await harness.runUntilDone(kv.has('soon')), false);
  await harness.runUntilDone(kv.put('z', '1', { ttlMs: 160_000 }));
  await harness.runUntilDone(harness.cluster.split('m'));
  harness.sim.run(85_000);
  await harness.crash(1, 2, 3);
  harness.sim.run(60_000);
  await harness.start(1, 2, 3);
  const events = collectEvents(kv.watch({ key: 'z', initial: true }));
  await harness.runFor(14_000);
  assert.deepEqual(events, ['z=1', 'ready']);
  await harness.runUntil(() => events.includes('z gone'), 'the key to expire', 1_100);
});

for (const splits of ['', 'm']) {
  test(`leadership transfers do not extend a TTL ${splits === '' ? 'in an unsharded store' : 'in a sharded store'}`, async () => {
    await using harness = await ShardedHarness.open({ seed: 8, nodes: 3, splits });
    await harness.runUntilDone(harness.textKv.put('z', '', { ttlMs: 12_000 }));
    for (let round = 0; round < 4; round++) {
      await harness.runFor(4_000);
      const { id, leader } = (await harness.fetchShards()).shards.at(-1) ?? assert.fail();
      await harness.runUntilDone(
        harness.cluster.lead(((leader ?? 0) % 3) + 1, { shard: splits === '' ? undefined : id }),
      );
    }
    assert.equal(await harness.runUntilDone(harness.textKv.has('z')), false);
  });
}

test('a watch keeps delivering changes while the disk of any one node is stalled', async () => {
  await using harness = await ShardedHarness.open({ seed: 9, nodes: 3, spreadLeaders: true });
  const events = collectEvents((await harness.connect()).as('utf8', 'utf8').watch({ initial: true }));
  await harness.runUntil(() => events.includes('ready'), 'the ready event');
  for (const id of harness.sim.ids) {
    harness.sim.node(id).isDiskStalled = true;
    for (const value of [`${id}a`, `${id}b`]) {
      await harness.runUntilDone(Promise.all(DIGIT_KEYS.map((key) => harness.textKv.put(key, value))));
      await harness.runUntil(
        () => DIGIT_KEYS.every((key) => events.includes(`${key}=${value}`)),
        `all changes to ${value}`,
        8_000,
      );
    }
    harness.sim.node(id).isDiskStalled = false;
    await harness.runFor(2_000);
  }
});

test('a backlog of expired keys is deleted in growing batches, with one command per key', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 12, nodes: 1, splits: '' });
  const kv = harness.textKv;
  const keys = Array.from({ length: 4_000 }, (_, i) => `k${i}`);
  await harness.runUntilDone(Promise.all(keys.map((key) => kv.put(key, '', { ttlMs: 1_000 }))));
  const events = collectEvents(kv.watch({ prefix: 'k' }));
  const { stateMachine } = harness.sim.node(1).storage ?? assert.fail();
  const searches = t.mock.method(stateMachine, 'findExpired').mock;
  await harness.runFor(3_000);
  assert.deepEqual(events.toSorted(), keys.map((key) => `${key} gone`).sort());
  assert.ok(searches.callCount() < 20, `${searches.callCount()} searches`);
  const { revision } = await harness.runUntilDone(kv.put('last', ''));
  assert.ok(revision < 2 * keys.length + 50, `${revision} commands`);
});

test('after a batch of deletions that is not full, the next search waits until it is applied', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 12, nodes: 1, splits: '' });
  const { stateMachine } = harness.sim.node(1).storage ?? assert.fail();
  const findExpired = stateMachine.findExpired.bind(stateMachine);
  const unappliedAtSearch = new Set<number>();
  t.mock.method(stateMachine, 'findExpired', (group: number, tag: number, keysWanted: number) => {
    const { applyTarget, appliedIndex } = replicaOf(harness, 1, group);
    unappliedAtSearch.add(applyTarget - appliedIndex);
    findExpired(group, tag, keysWanted);
  });
  for (const key of DIGIT_KEYS) {
    await harness.runUntilDone(harness.textKv.put(key, '', { ttlMs: 100 }));
    await harness.runFor(1_000);
  }
  assert.deepEqual([...unappliedAtSearch], [0]);
});

test('a mass expiry yields to a client, but deletes keys about as fast as the client writes', async (t) => {
  const [durationMs, manyWritesPerMs] = [60, 60];
  const keysDeletedBeside = async (writesPerMs: number): Promise<number> => {
    await using harness = await ShardedHarness.open({ seed: 13, nodes: 3, splits: '' });
    const kv = harness.textKv;
    await harness.runUntilDone(
      Promise.all(Array.from({ length: 20_000 }, (_, i) => kv.put(`k${i}`, '', { ttlMs: 1_000 }))),
    );
    const leader = harness.sim.kvNode(harness.sim.leader());
    const { stateMachine } = harness.sim.node(harness.sim.leader()).storage ?? assert.fail();
    const searches = t.mock.method(stateMachine, 'findExpired').mock;
    await harness.runUntil(() => searches.callCount() > 0, 'the expiry');
    const before = leader.metrics().proposedCommands;
    const writes: Promise<unknown>[] = [];
    for (let ms = 0; ms < durationMs; ms++) {
      for (let i = 0; i < writesPerMs; i++) writes.push(kv.put(`other${i}`, ''));
      await harness.runFor(1);
    }
    await harness.runUntilDone(Promise.all(writes));
    return leader.metrics().proposedCommands - before - writes.length;
  };
  const [alone, besideFew, besideMany] = [
    await keysDeletedBeside(0),
    await keysDeletedBeside(1),
    await keysDeletedBeside(manyWritesPerMs),
  ];
  const manyWrites = manyWritesPerMs * durationMs;
  assert.ok(besideFew < alone / 4 && besideMany > 0.8 * manyWrites, `${[alone, besideFew, besideMany]}`);
});

test('a storage error in the expiry timer fails the node and does not crash the process', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 11, nodes: 1, splits: '' });
  await harness.runUntilDone(harness.textKv.put('k', '', { ttlMs: 100 }));
  const { stateMachine } = harness.sim.node(1).storage ?? assert.fail();
  t.mock.method(stateMachine, 'findExpired', () => assert.fail('injected failure'));
  await harness.runFor(1_000);
  const { failure } = harness.sim.node(1);
  assert.equal(failure?.code, 'ERAFT_FAILED');
  assertMentions(failure.message, 'injected failure');
});

test('a watch fails over from a node that is partitioned from the other nodes', async () => {
  await using harness = await ShardedHarness.open({ seed: 7, nodes: 3 });
  const events = collectEvents((await harness.connect()).as('utf8', 'utf8').watch({ initial: true }));
  const write = async (value: string): Promise<void> => {
    await harness.runUntilDone(Promise.all(DIGIT_KEYS.map((key) => harness.textKv.put(key, value))));
    await harness.runUntil(
      () => DIGIT_KEYS.every((key) => events.includes(`${key}=${value}`)),
      `all changes to ${value}`,
      15_000,
    );
    await harness.runFor(1_500);
  };
  for (const value of 'abc') await write(value);
  const { hub, ids } = harness.sim;
  const isolatedNode = (harness.sim.leader() % 3) + 1;
  hub.partition(
    [isolatedNode],
    ids.filter((id) => id !== isolatedNode),
  );
  await write('d');
});

for (const nodes of [1, 3]) {
  test(`a graceful restart of the leader does not extend a TTL in a ${nodes}-node cluster`, async () => {
    await using harness = await ShardedHarness.open({ seed: 8, nodes, splits: '' });
    await harness.runUntilDone(harness.textKv.put('k', '', { ttlMs: 9_000 }));
    await harness.runFor(8_000);
    const leader = harness.sim.leader();
    await harness.runUntilDone(harness.sim.kvNode(leader).transferLeadership());
    await harness.crash(leader);
    await harness.start(leader);
    await harness.runFor(2_000);
    assert.equal(await harness.runUntilDone(harness.textKv.has('k')), false);
  });
}

test('a put with the option ttl is rejected, and the error names ttlMs', async () => {
  await using harness = await ShardedHarness.open({ seed: 8, nodes: 1, splits: '' });
  await assert.rejects(
    harness.textKv.put('k', '', { ttl: 5_000 } as object),
    goldenError('ttl instead of ttlMs', TypeError, { mentions: ['ttl', 'ttlMs'] }),
  );
});

test('aborted watches promptly stop counting toward watchesMax', async () => {
  await using harness = await ShardedHarness.open({ seed: 9, nodes: 3, splits: '', serverLimits: { watchesMax: 4 } });
  for (let round = 0; round < 5; round++) {
    const abortController = new AbortController();
    // Use new keys, because a change to an old key would end that key's aborted watch and so hide a leak.
    const keys = [...'abcd'].map((letter) => `${letter}${round}`);
    const events = keys.map((key) => collectEvents(harness.textKv.watch({ key, signal: abortController.signal })));
    for (const key of keys) await harness.runUntilDone(harness.textKv.put(key, 'x'));
    await harness.runUntil(() => events.every(({ length }) => length === 1), `the changes of round ${round}`, 2_000);
    await harness.runFor(10); // Let each watch send its request for the next change.
    abortController.abort();
  }
});
