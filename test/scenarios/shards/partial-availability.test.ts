// Challenge 2 of MIT's distributed systems course 6.824, lab 4B: shards that a change does not affect stay available,
// and a shard is served as soon as its own move finishes. `AppendChecker` appends to keys in all shards, and asserts
// that no append is lost or repeated. The *meta group* is the Raft group that stores cluster metadata.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { goldenFile } from '../../support/golden.js';
import { assertMentions, goldenErrors } from '../../support/messages.js';
import { DIGIT_KEYS, LONG_TIMEOUT_MS, ShardedHarness } from '../../support/simulated/sharded-harness.js';
import { AppendChecker } from './append-checker.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

const options = { timeoutMs: LONG_TIMEOUT_MS };
const [UNAVAILABLE_KEYS, AVAILABLE_KEYS] = [DIGIT_KEYS.slice(0, 5), DIGIT_KEYS.slice(5)];

/** Moves the first half of the keys to nodes 1 to 3, and the second half to nodes 4 to 6. Returns the shard ids. */
async function placeInTwoHalves(store: ShardedHarness): Promise<readonly number[]> {
  const ids = (await store.fetchShards()).shards.map(({ id }) => id);
  for (const [i, id] of ids.entries()) await store.runUntilDone(store.cluster.move(id, i < 3 ? [1, 2, 3] : [4, 5, 6]));
  return ids;
}

test('Challenge2Unaffected: moves that are blocked by a lost quorum do not delay requests to other shards', async () => {
  await using store = await ShardedHarness.open({ seed: 4501, nodes: 7 });
  const ids = await placeInTwoHalves(store);
  const [unavailable, available] = [
    new AppendChecker(store, UNAVAILABLE_KEYS),
    new AppendChecker(store, AVAILABLE_KEYS),
  ];
  await unavailable.append();
  await store.crash(1, 2);
  const moves = ids.slice(0, 3).map((id) => store.cluster.move(id, [4, 5, 6], options));
  const startedAt = store.sim.time.now();
  for (let i = 0; i < 10; i++) await available.checkAndAppend();
  assert.ok(store.sim.time.now() - startedAt < 1_000, `${store.sim.time.now() - startedAt} ms`);

  await store.start(1, 2);
  await store.runUntilDone(Promise.all(moves));
  await store.crash(1, 2, 3);
  await unavailable.checkAndAppend();
});

test('Challenge2Partial: shards with a quorum finish their moves and are served while other moves are blocked', async () => {
  await using store = await ShardedHarness.open({ seed: 4502, nodes: 9 });
  const ids = await placeInTwoHalves(store);
  const [unavailable, available] = [
    new AppendChecker(store, UNAVAILABLE_KEYS),
    new AppendChecker(store, AVAILABLE_KEYS),
  ];
  await unavailable.append();
  await available.append();
  await store.crash(1, 2);
  await store.runFor(5_000);
  const leaders = (await store.fetchShards()).shards.map(({ leader }) => leader);
  assert.deepEqual(
    leaders.map((leader) => leader !== null),
    [false, false, false, true, true, true],
    `${leaders}`,
  );
  const moves = ids.map((id) => store.cluster.move(id, [7, 8, 9], options));
  await store.runUntilDone(Promise.all(moves.slice(3)), 'the shards with a quorum to move');
  await store.crash(4, 5);
  await store.start(1);
  await available.checkAndAppend();
  await store.runUntilDone(Promise.all(moves));
  await unavailable.checkAndAppend();
});

test('without a meta group quorum, a node is ready while any shard has a leader, and errors name the leaderless shard', async () => {
  await using store = await ShardedHarness.open({ seed: 4503, nodes: 6 });
  const [first] = await placeInTwoHalves(store);
  await store.crash(1, 2, 3);
  await store.runFor(5_000);
  await store.crash(4);
  await store.start(4);
  await store.runUntilDone(store.sim.kvNode(4).ready(5_000));
  await store.runFor(3_000);
  const { service } = store.sim.kvNode(4);
  assert.deepEqual([service.leader.id, service.canReachLeader], [0, true]);
  assert.deepEqual([service.isShardLeaderless('0'), service.isShardLeaderless('9')], [true, false]);
  const namesShard = goldenError('read of a shard without a leader', 'ERAFT_READ_TIMEOUT', {
    mentions: [`${first}`, 1],
    mask: (message) => message.replaceAll(/\d+ s\b/g, 'N s'),
  });
  await assert.rejects(store.runUntilDone(store.textKv.get('0', { timeoutMs: 1_000 })), namesShard);
  await store.crash(5, 6);
  await store.runFor(5_000);
  assert.equal(service.canReachLeader, false);
});

test('calls that wait for a shard without a quorum leave client queue capacity for other shards', async () => {
  await using store = await ShardedHarness.open({ seed: 4504, nodes: 6 });
  await placeInTwoHalves(store);
  const client = await store.connect({ queueCommandsMax: 64 });
  // The first call loads the client's shard map.
  await store.runUntilDone(client.put('9', 'the map'));
  await store.crash(1, 2);
  const rejections = new Set<string>();
  for (let i = 0; i < 150; i++) {
    for (const call of [client.put('0', 'x'), client.get('0')])
      call.catch(({ code, message }) => rejections.add(`${code}: ${message}`));
    await store.runUntilDone(Promise.all([client.put('9', 'x'), client.get('9')]));
    await store.runFor(20);
  }
  const [rejection = '', ...others] = rejections;
  assert.deepEqual(others, []);
  assertMentions(rejection, 'ERAFT_OVERLOADED', 2);
  assertGolden('too many calls wait for one shard', rejection);
});
