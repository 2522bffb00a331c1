// Tests from MIT's distributed systems course 6.824, lab 4A, whose names (`TestBasic`, `TestMulti`) start the titles:
// shard placement as nodes join and leave, and as operators move shards. `move` and `lead` create placement overrides,
// which last until `release`.
//
// By default there are six shards, each with three replicas.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { formatStatus } from '../../../../ts/cli/commands/status.js';
import type { ShardLayout } from '../../../../ts/client/admin/placement.js';
import type { Client } from '../../../../ts/client/client.js';
import { goldenFile } from '../../../support/golden.js';
import { goldenErrors } from '../../../support/messages.js';
import { LONG_TIMEOUT_MS, ShardedHarness } from '../../../support/simulated/sharded-harness.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

/** Returns the nodes of each shard, keyed by shard id. */
function nodesByShard({ shards }: ShardLayout): ReadonlyMap<number, readonly number[]> {
  return new Map(shards.map(({ id, nodes }) => [id, nodes]));
}

/** Asserts that exactly `nodes` have replicas, and that their replica counts differ by at most one. */
function assertBalanced(layout: ShardLayout, nodes: readonly number[]): void {
  const replicaNodes = [...nodesByShard(layout).values()].flat();
  assert.deepEqual([...new Set(replicaNodes)].sort(), [...nodes].sort());
  const counts = nodes.map((id) => replicaNodes.filter((node) => node === id).length);
  assert.ok(Math.max(...counts) - Math.min(...counts) <= 1, `replica counts of nodes ${nodes}: ${counts}`);
}

/** Returns the node id of each replica that exists in `after` but not in `before`. */
function newReplicaNodes(before: ShardLayout, after: ShardLayout): number[] {
  const previous = nodesByShard(before);
  return [...nodesByShard(after)].flatMap(([id, nodes]) => nodes.filter((node) => !previous.get(id)?.includes(node)));
}

test('TestBasic, joins and leaves: replicas are rebalanced evenly with the minimum number of moves', async () => {
  await using harness = await ShardedHarness.open({ seed: 4101, nodes: 3, splits: '123456789' });
  let before = await harness.waitForStablePlacement();
  assertBalanced(before, [1, 2, 3]);
  // Ten shards have 30 replicas. Each pair is the id of a new node and the number of replicas that it must receive.
  for (const [id, share] of [
    [4, 7],
    [5, 6],
  ] as const) {
    assert.equal(await harness.addNode(), id);
    const after = await harness.waitForStablePlacement();
    assertBalanced(
      after,
      Array.from({ length: id }, (_, i) => i + 1),
    );
    assert.deepEqual(newReplicaNodes(before, after), Array(share).fill(id), 'only the new node may receive replicas');
    before = after;
  }
  await harness.removeNodes(2);
  const after = await harness.waitForStablePlacement();
  assertBalanced(after, [1, 3, 4, 5]);
  const removedReplicaCount = [...nodesByShard(before).values()].filter((nodes) => nodes.includes(2)).length;
  assert.equal(
    newReplicaNodes(before, after).length,
    removedReplicaCount,
    'only the replicas of the removed node may move',
  );
});

test('TestBasic, historical queries: past layouts can be queried while any one node is down', async () => {
  await using harness = await ShardedHarness.open({ seed: 4102, nodes: 3 });
  const layouts = [await harness.waitForStablePlacement()];
  await harness.addNode();
  layouts.push(await harness.waitForStablePlacement());
  const [first] = layouts[0]?.shards ?? [];
  assert.ok(first !== undefined);
  layouts.push(await harness.runUntilDone(harness.cluster.move(first.id, [1, 2], { force: true })));
  layouts.push(await harness.runUntilDone(harness.cluster.split('x')));
  const numbers = layouts.map(({ number }) => number);
  assert.deepEqual(
    numbers,
    [...new Set(numbers)].sort((a, b) => a - b),
    'layout numbers must increase with each change',
  );
  for (const crashedNode of [1, 2, 3, 4]) {
    await harness.crash(crashedNode);
    for (const layout of layouts) {
      // A past layout does not record leaders or sizes.
      const shards = layout.shards.map((shard) => ({ ...shard, leader: null, bytes: 0 }));
      assert.deepEqual(
        await harness.fetchShards(layout.number),
        { number: layout.number, shards },
        `while node ${crashedNode} is down`,
      );
    }
    await harness.start(crashedNode);
  }
});

test('TestBasic, move: moved shards stay on the requested nodes when other nodes join and leave', async () => {
  await using harness = await ShardedHarness.open({ seed: 4103, nodes: 6 });
  const { shards } = await harness.fetchShards();
  const targets = new Map(shards.map(({ id }, i) => [id, i < 3 ? [1, 2, 3] : [2, 3, 4]]));
  for (const [id, nodes] of targets) {
    const { number } = await harness.fetchShards();
    const moved = await harness.runUntilDone(harness.cluster.move(id, nodes));
    assert.deepEqual(nodesByShard(moved).get(id), nodes);
    assert.ok(moved.number > number);
  }
  await harness.addNode();
  await harness.removeNodes(5);
  assert.deepEqual(nodesByShard(await harness.waitForStablePlacement()), targets);
  for (const id of targets.keys()) await harness.runUntilDone(harness.cluster.release(id));
  assertBalanced(await harness.waitForStablePlacement(), [1, 2, 3, 4, 6, 7]);
});

test('TestBasic, concurrent leave and join: concurrent splits, a move, a join and a removal all take effect', async () => {
  await using harness = await ShardedHarness.open({ seed: 4104, nodes: 5, splits: '5' });
  const [left] = (await harness.fetchShards()).shards;
  assert.ok(left !== undefined);
  const clients: Client[] = [];
  while (clients.length < 8) clients.push(await harness.connect());
  const options = { timeoutMs: LONG_TIMEOUT_MS };
  const splits = clients.map(({ cluster }, i) => cluster.split(`${i}${i}`, options));
  const requests = [
    harness.cluster.move(left.id, [1, 2, 3], options),
    harness.cluster.remove(4, { ...options, force: true }),
    ...splits,
  ];
  const id = await harness.addNode();
  await harness.runUntilDone(Promise.all(requests));
  const after = await harness.waitForStablePlacement();
  assert.deepEqual(
    after.shards.map(({ start }) => Buffer.from(start).toString()),
    ['', '00', '11', '22', '33', '44', '5', '55', '66', '77'],
  );
  assert.deepEqual(nodesByShard(after).get(left.id), [1, 2, 3]);
  assertBalanced(after, [1, 2, 3, 5, id]);
});

test('TestMulti: replicas are balanced after several nodes join at once, and after several leave at once', async () => {
  await using harness = await ShardedHarness.open({ seed: 4105, nodes: 3 });
  for (let i = 0; i < 4; i++) await harness.addNode();
  assertBalanced(await harness.waitForStablePlacement(), [1, 2, 3, 4, 5, 6, 7]);
  await harness.runUntilDone(
    Promise.all([1, 3, 6].map((id) => harness.cluster.remove(id, { timeoutMs: LONG_TIMEOUT_MS, force: true }))),
  );
  assertBalanced(await harness.waitForStablePlacement(), [2, 4, 5, 7]);
});

test('a preferred leader leads its shards whenever it is up, until the overrides are released', async () => {
  await using harness = await ShardedHarness.open({ seed: 4111, nodes: 3, splits: '36' });
  const ids = (await harness.fetchShards()).shards.map(({ id }) => id);
  const leaders = async (): Promise<unknown[]> => {
    await harness.runFor(5_000);
    return (await harness.fetchShards()).shards.map(({ leader }) => leader).sort();
  };
  const node = harness.sim.leader(); // The meta leader: after it crashes, its successor must load the overrides.
  for (const shard of ids) await harness.runUntilDone(harness.cluster.lead(node, { shard }));
  assert.deepEqual(await leaders(), [node, node, node]);
  await harness.crash(node);
  await harness.runUntilDone(harness.textKv.put('0', 'others lead meanwhile'));
  await harness.start(node);
  assert.deepEqual(await leaders(), [node, node, node]);
  for (const shard of ids) await harness.runUntilDone(harness.cluster.release(shard));
  await harness.crash(node);
  await harness.runFor(5_000);
  await harness.start(node);
  assert.ok(!(await leaders()).includes(node));
});

test('a crashed node keeps its replicas until replaceAfterMs has passed and another node can take them', async () => {
  const options = { limits: { replaceAfterMs: 8_000 } };
  await using harness = await ShardedHarness.open({ seed: 4112, nodes: 4, splits: '369', options });
  await harness.crash(4);
  await harness.runFor(6_000);
  assertBalanced(await harness.fetchShards(), [1, 2, 3, 4]);
  await harness.runFor(3_000);
  assertBalanced(await harness.waitForStablePlacement(), [1, 2, 3]);
  await harness.removeNodes(4);
  await harness.crash(3);
  // Node 3 keeps its replicas beyond `replaceAfterMs`, because no other node is left to take them.
  await harness.runFor(12_000);
  assertBalanced(await harness.fetchShards(), [1, 2, 3]);
});

test('a preferred leader keeps its shards when nodes join, and a rejected override does not cancel a pending one', async () => {
  await using harness = await ShardedHarness.open({ seed: 4113, nodes: 3, splits: '36' });
  // For each shard, the invalid request for node 9 is sent while the valid one for node 3 is still pending.
  const leadRequests = (await harness.fetchShards()).shards.map(({ id: shard }) => [
    harness.cluster.lead(3, { shard }),
    assert.rejects(
      harness.cluster.lead(9, { shard }),
      goldenError('unknown node', 'ERAFT_BAD_REQUEST', { mentions: [9] }),
    ),
  ]);
  await harness.runUntilDone(Promise.all(leadRequests.flat()));
  await harness.addNode();
  await harness.addNode();
  const { shards } = await harness.waitForStablePlacement();
  assert.deepEqual(
    shards.map(({ leader }) => leader),
    [3, 3, 3],
  );
});

test('the status suggests removing a crashed voter, and its removal promotes a learner in the same change', async () => {
  await using harness = await ShardedHarness.open({ seed: 4114, nodes: 3, splits: '5' });
  await harness.addNode();
  await harness.crash(3);
  await harness.runFor(3_000);
  // Node 3 is a voter of the meta group, and the added node is a learner.
  assert.match(formatStatus(await harness.runUntilDone(harness.client.status())), /eraft node remove 3\b/);
  const nodes = await harness.runUntilDone(harness.cluster.remove(3));
  assert.deepEqual(
    nodes.map(({ role }) => role),
    ['voter', 'voter', 'voter'],
  );
});
