// Anti-entropy: nodes recover descriptor broadcasts that they missed because a send queue was full or the node was
// under repair.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KeyValueClient } from '../../../ts/client/linked-key-value.js';
import { LocalTransport } from '../../../ts/client/local-link.js';
import { decodeControlMessages, type ControlMessage } from '../../../ts/proto/group-words.js';
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../../ts/proto/peer-frames.js';
import { ProcessClock } from '../../../ts/simulation/virtual-clock.js';
import { goldenFile } from '../../support/golden.js';
import { maskNumbers } from '../../support/messages.js';
import { ShardedStore } from '../../support/simulated/sharded-store.js';

const assertGolden = goldenFile(import.meta.url);

const SPLITS = '369';

/**
 * Simulates full send queues to `node`: all frames from other nodes are dropped until the returned function is called.
 */
function fillQueues({ sim: { hub } }: ShardedStore, node: number): () => void {
  const transmit = hub.transmit.bind(hub);
  hub.transmit = (from, to, frame) => (to !== node || from.id === node) && transmit(from, to, frame);
  return () => {
    hub.transmit = transmit;
  };
}

function leaderOf({ sim }: ShardedStore, group: number, among = sim.ids): number {
  return among.find((id) => sim.process(id).host?.find(group)?.raft.role === 'leader') ?? 0;
}

/** Returns a shard that has no replica on the meta leader, where the placement controller runs. */
async function remoteShard(store: ShardedStore): Promise<{ id: number; digit: string; home: number }> {
  const { shards } = await store.query();
  const home = store.sim.leader();
  const shard = shards.find(({ nodes }) => !nodes.includes(home));
  assert.ok(shard !== undefined);
  return { id: shard.id, digit: Buffer.from(shard.start).toString() || '0', home };
}

test('when the meta leader misses the broadcast of a split, the new shard is still reachable and later splits work', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4, splits: SPLITS });
  const { sim, cluster } = store;
  const { id, digit, home } = await remoteShard(store);
  await store.pass(2_000);
  const groups = (): number[] =>
    sim.ids.flatMap((node) => sim.process(node).host?.groups.map((group) => group.id) ?? []);
  const length = (): number =>
    Math.max(...sim.ids.map((node) => sim.process(node).host?.find(id)?.raft.lastIndex ?? 0));
  const [newest, last] = [Math.max(...groups()), length()];
  const split = cluster.split(`${digit}5`);
  await store.until(() => length() > last, 'the shard leader to append the split entry');
  const empty = fillQueues(store, home);
  await store.until(() => Math.max(...groups()) > newest, 'the child shard');
  await store.pass(400);
  empty();
  await store.wait(split);
  await store.wait(store.text.put(`${digit}7`, 'x'));
  await store.wait(cluster.split('4x'));
});

test('when the meta leader misses the leader change of a quiesced shard, the shard can still be split', async () => {
  await using store = await ShardedStore.open({ seed: 1, nodes: 4, splits: SPLITS });
  const { id, digit, home } = await remoteShard(store);
  await store.pass(5_000); // The shard quiesces.
  const old = leaderOf(store, id);
  const empty = fillQueues(store, home);
  await store.crash(old);
  const others = store.sim.ids.filter((node) => node !== old);
  await store.until(() => leaderOf(store, id, others) !== 0, 'a new leader');
  await store.pass(300);
  empty();
  await store.wait(store.cluster.split(`${digit}5`));
});

test('a node learns of the shards that were created while it waited for its recovery quorum', async () => {
  await using store = await ShardedStore.open({ seed: 2, nodes: 5, splits: SPLITS });
  const { sim, cluster } = store;
  const [late = 0, away = 0] = sim.ids.filter((id) => id !== sim.leader());
  const replica = sim.process(late);
  await store.crash(late);
  replica.copyFolder();
  await store.start(late);
  for (const digit of '0369') await store.wait(store.text.put(digit, 'x'));
  await store.crash(late, away);
  replica.putBack(); // After this rollback, the node must hear from all its peers before it participates.
  const problem = (): string => sim.process(late).host?.problem ?? '';
  await store.start(late);
  await store.until(() => problem() !== '', 'the node to detect the rollback');
  const { shards } = await store.query();
  const isLed = ({ nodes }: { nodes: readonly number[] }): boolean => !nodes.includes(late) || !nodes.includes(away);
  const starts = shards.filter(isLed).map(({ start }) => Buffer.from(start).toString() || '0');
  assert.notEqual(starts.length, 0);
  for (const digit of starts) await store.wait(cluster.split(`${digit}5`));
  assertGolden('older copy waits for a peer', maskNumbers(problem()));
  await store.pass(5_000);
  await store.start(away);
  await store.until(() => problem() === '', 'the node to finish recovery');
  // An in-process client, as used by `Store` and the HTTP API on that node.
  const clock = new ProcessClock(sim.time);
  const kv = new KeyValueClient({
    ...{ transport: new LocalTransport(sim.node(late).service), clock, keepAliveClock: clock, random: sim.random },
    ...{ timeoutMs: 60_000, queueCommandsMax: 1_000, queueBytesMax: 1_000_000 },
  });
  for (const digit of '0369') for (const key of [`${digit}1`, `${digit}7`]) await store.wait(kv.put(key, 'x'));
});

test('after half of all control messages are lost, the shard maps converge and nodes then exchange only digests', async () => {
  await using store = await ShardedStore.open({ seed: 3, nodes: 5, splits: SPLITS });
  const { sim, cluster } = store;
  const { hub, random } = sim;
  const isWord = (frame: Uint8Array): boolean => frame[12] === PEER_FRAME.controlMessages;
  hub.faultModel = (_from, _to, frame) => ({ delays: isWord(frame) && random() < 0.5 ? [] : [0.3], inOrder: true });
  for (const key of ['1', '2', '4', '5', '7', '8']) await store.wait(cluster.split(key));
  for (const id of sim.ids) {
    await store.crash(id);
    await store.pass(3_000);
    await store.start(id);
  }
  const { shards } = await store.settled();
  hub.faultModel = null;
  await store.pass(5_000);
  for (const { id } of shards) {
    const leader = leaderOf(store, id);
    const known = sim.ids.map((node) => sim.process(node).host?.shardMap.find(id)?.leader);
    assert.deepEqual(known, [leader, leader, leader, leader, leader], `leader of shard ${id}`);
  }
  const words: ControlMessage[] = [];
  hub.onSend = (_from, _to, frame) => {
    if (isWord(frame)) words.push(...decodeControlMessages(frame.subarray(PEER_PREFIX_BYTES)));
  };
  await store.pass(20_000);
  const sums = words.map((word) => (word.type === 'known' && word.sums.length === 1 ? word.sums[0] : word));
  assert.equal(typeof sums[0], 'number');
  assert.deepEqual([...new Set(sums)], [sums[0]]);
});
