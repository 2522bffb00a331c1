// Requests for a shard at a node that has no replica of it.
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

/** Of all shards: their nodes, and those that do not have them. */
async function placesIn(store: ShardedStore): Promise<[Place, ...Place[]]> {
  const { shards } = await store.query();
  const [first, ...others] = shards.map(({ id, nodes }) => {
    return { id, nodes, outsiders: store.sim.ids.filter((node) => !nodes.includes(node)) };
  });
  assert.ok(first !== undefined);
  // A replica that has missed its removal goes only when it has stood for election.
  const isGone = ({ id, outsiders }: Place): boolean => outsiders.every((node) => !groupAt(store.sim, node, id));
  await store.until(() => [first, ...others].every(isGone), 'the end of removed replicas');
  return [first, ...others];
}

test('a node whose queue to another one is full tries again at each tick, and serves all others meanwhile', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4, splits: '369' });
  const { sim, text } = store;
  const [{ id, outsiders }] = await placesIn(store);
  const [outsider = 0] = outsiders;
  // What is passed on takes 2 s: the network between the two is slow, as far as large frames go.
  const { hub } = sim;
  hub.weather = (from, _to, frame) => {
    const isSlow = from === outsider && !isRaftFrame(frame) && frame.length > 100_000;
    return { delays: [isSlow ? 2_000 : 0.5], inOrder: !isSlow };
  };
  // A node in an endless loop ends no test: so it is counted how often the same moment sees a frame refused.
  const transmit = hub.transmit.bind(hub);
  let seen = { at: 0, refusals: 0 };
  let most = 0;
  hub.transmit = (...args: Parameters<typeof transmit>): boolean => {
    const isTaken = transmit(...args);
    if (seen.at !== sim.time.now()) seen = { at: sim.time.now(), refusals: 0 };
    if (!isTaken) most = Math.max(most, ++seen.refusals);
    if (seen.refusals > 1_000) throw new Error('an endless loop within one tick');
    return isTaken;
  };
  const asker = new Asker(sim);
  const value = new Uint8Array(900_000);
  const writes = Array.from({ length: 80 }, () =>
    asker.send(outsider, of(id, putFrame([{ key: '0', value }], { deadlineMs: 60_000 }))),
  );
  await store.pass(1_000);
  assert.ok(most > 0 && most < 100, `${most} attempts to pass on the same writes, in one moment`);
  await store.wait(text.put('5', 'another shard'));
  await store.until(() => writes.every((write) => asker.answers.has(write)), 'answers to all', 60_000);
  assert.deepEqual(new Set(writes.map((write) => asker.answers.get(write)?.kind)), new Set(['written']));
});

test('a replica that fails answers everything that waits', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4, splits: '369' });
  const { sim } = store;
  const [{ id, nodes, outsiders }] = await placesIn(store);
  const [outsider = 0] = outsiders;
  await store.crash(...nodes);
  await store.pass(100);
  const asker = new Asker(sim);
  const frames = [of(id, putFrame([{ key: '0', value: 'x' }])), membersFrame({ what: 'list' })]; // to a shard, and to the first group
  const waiting = frames.map((frame) => asker.send(outsider, frame));
  await store.pass(200);
  sim.process(outsider).host?.fail(new Error('the disk is broken'));
  for (const request of waiting) {
    const answer = asker.answers.get(request);
    assert.ok(answer?.kind === 'error');
    assert.deepEqual([answer.error.code, answer.error.outcome], ['ERAFT_FAILED', 'not-applied']);
  }
});

test('who is asked by mistake names the leader of the shard, not that of another one', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 5, splits: '369' });
  const { sim } = store;
  await store.pass(2_000); // until leaders are spread
  const leaderOf = (group: number): number => sim.process(1).host?.atlas.find(group)?.leader ?? 0;
  const place = (await placesIn(store)).find(({ id }) => leaderOf(id) !== sim.leader());
  assert.ok(place !== undefined);
  const { id, outsiders } = place;
  const [first = 0, second = 0] = outsiders;
  const { atlas } = sim.process(first).host ?? {};
  const facts = atlas?.find(id);
  assert.ok(facts !== undefined);
  atlas?.learn({ ...facts, term: facts.term + 1, leader: second });
  const answer = new Asker(sim).ask(first, of(id, putFrame([{ key: '0', value: 'x' }])));
  assert.ok(answer.kind === 'error');
  assert.deepEqual([answer.error.code, answer.error.leader?.id], ['ERAFT_NOT_LEADER', facts.leader]);
});
