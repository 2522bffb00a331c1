// Requests that arrive at a node that has no replica of their shard.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isRaftFrame } from '../../../ts/transport/memory-network.js';
import { membersFrame, putFrame } from '../../support/simulated/frames.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';
import { groupAt, of } from '../../support/simulated/shards.js';
import { Asker } from '../../support/simulated/simulation.js';

interface Place {
  readonly id: number;
  readonly nodes: readonly number[];
  readonly outsiders: readonly number[];
}

/** Returns, for each shard, the nodes that have a replica and the nodes that do not. */
async function placesIn(store: ShardedStore): Promise<[Place, ...Place[]]> {
  const { shards } = await store.query();
  const [first, ...others] = shards.map(({ id, nodes }) => {
    return { id, nodes, outsiders: store.sim.ids.filter((node) => !nodes.includes(node)) };
  });
  assert.ok(first !== undefined);
  // A replica that missed its removal is deleted only after it campaigns.
  const isGone = ({ id, outsiders }: Place): boolean => outsiders.every((node) => !groupAt(store.sim, node, id));
  await store.until(() => [first, ...others].every(isGone), 'removed replicas to be deleted');
  return [first, ...others];
}

test('when its queue to a peer is full, a node retries forwarding once per tick and keeps serving other shards', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4, splits: '369' });
  const { sim, text } = store;
  const [{ id, outsiders }] = await placesIn(store);
  const [outsider = 0] = outsiders;
  // Large forwarded frames from this node take 2 s to arrive.
  const { hub } = sim;
  hub.faultModel = (from, _to, frame) => {
    const isSlow = from === outsider && !isRaftFrame(frame) && frame.length > 100_000;
    return { delays: [isSlow ? 2_000 : 0.5], inOrder: !isSlow };
  };
  // An infinite retry loop would hang the test, so count the rejected sends at each instant of virtual time.
  const transmit = hub.transmit.bind(hub);
  let seen = { at: 0, refusals: 0 };
  let most = 0;
  hub.transmit = (...args: Parameters<typeof transmit>): boolean => {
    const isTaken = transmit(...args);
    if (seen.at !== sim.time.now()) seen = { at: sim.time.now(), refusals: 0 };
    if (!isTaken) most = Math.max(most, ++seen.refusals);
    if (seen.refusals > 1_000) throw new Error('infinite retry loop within one tick');
    return isTaken;
  };
  const asker = new Asker(sim);
  const value = new Uint8Array(900_000);
  const writes = Array.from({ length: 80 }, () =>
    asker.send(outsider, of(id, putFrame([{ key: '0', value }], { deadlineMs: 60_000 }))),
  );
  await store.pass(1_000);
  assert.ok(most > 0 && most < 100, `${most} rejected forwarding attempts at one instant`);
  await store.wait(text.put('5', 'another shard'));
  await store.until(() => writes.every((write) => asker.answers.has(write)), 'all responses', 60_000);
  assert.deepEqual(new Set(writes.map((write) => asker.answers.get(write)?.kind)), new Set(['written']));
});

test('when a node fails, its waiting requests fail with ERAFT_FAILED as not applied', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4, splits: '369' });
  const { sim } = store;
  const [{ id, nodes, outsiders }] = await placesIn(store);
  const [outsider = 0] = outsiders;
  await store.crash(...nodes);
  await store.pass(100);
  const asker = new Asker(sim);
  // One request for a shard, and one for the meta group.
  const frames = [of(id, putFrame([{ key: '0', value: 'x' }])), membersFrame({ type: 'list' })];
  const waiting = frames.map((frame) => asker.send(outsider, frame));
  await store.pass(200);
  sim.process(outsider).host?.fail(new Error('the disk is broken'));
  for (const request of waiting) {
    const answer = asker.answers.get(request);
    assert.ok(answer?.kind === 'error');
    assert.deepEqual([answer.error.code, answer.error.outcome], ['ERAFT_FAILED', 'not-applied']);
  }
});

test('a non-member that receives a misrouted request names the leader of that shard, not the meta leader', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 5, splits: '369' });
  const { sim } = store;
  await store.pass(2_000); // Let the leaders spread over the nodes.
  const leaderOf = (group: number): number => sim.process(1).host?.shardMap.find(group)?.leader ?? 0;
  const place = (await placesIn(store)).find(({ id }) => leaderOf(id) !== sim.leader());
  assert.ok(place !== undefined);
  const { id, outsiders } = place;
  const [first = 0, second = 0] = outsiders;
  const { shardMap: atlas } = sim.process(first).host ?? {};
  const facts = atlas?.find(id);
  assert.ok(facts !== undefined);
  atlas?.merge({ ...facts, term: facts.term + 1, leader: second });
  const answer = new Asker(sim).ask(first, of(id, putFrame([{ key: '0', value: 'x' }])));
  assert.ok(answer.kind === 'error');
  assert.deepEqual([answer.error.code, answer.error.leader?.id], ['ERAFT_NOT_LEADER', facts.leader]);
});
