// Tests partial partitions in which the two nodes still reach all other nodes and their clients. Leadership should then
// move to a node that reaches all others. By default there are six shards.
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { KeyValueClient } from '../../../../ts/client/key-value-client.js';
import { LocalTransport } from '../../../../ts/client/local-transport.js';
import { encodeControlMessages } from '../../../../ts/proto/control-messages.js';
import { META_GROUP } from '../../../../ts/proto/frame.js';
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../../../ts/proto/peer-frames.js';
import { ProcessClock } from '../../../../ts/simulation/virtual-clock.js';
import { DIGIT_KEYS, ShardedHarness } from '../../../support/simulated/sharded-harness.js';

const options = { timeoutMs: 20_000 };

/** Returns a description of each leader: its group, term and node. */
function leaderships({ sim }: ShardedHarness): string[] {
  const descriptions = sim.ids.flatMap((id) =>
    (sim.node(id).multiRaft?.replicas ?? [])
      .filter(({ role }) => role === 'leader')
      .map((replica) => `group ${replica.groupId}, term ${replica.term}: node ${id}`),
  );
  return descriptions.sort();
}

/** Returns the nodes that lead at least one group. The node id is the last character of a description. */
const nodesThatLead = (harness: ShardedHarness): Set<number> =>
  new Set(leaderships(harness).map((text) => Number(text.at(-1))));

function partitionPair({ sim: { hub } }: ShardedHarness, a: number, b: number): void {
  hub.partitionOneWay(a, b);
  hub.partitionOneWay(b, a);
  hub.disconnect(a, b); // A real connection also closes when no traffic arrives.
}

function inProcessClient({ sim }: ShardedHarness, node: number): KeyValueClient {
  const clock = new ProcessClock(sim.time);
  const transport = new LocalTransport(sim.kvNode(node).service);
  return new KeyValueClient({ transport, clock, keepAliveClock: clock, random: sim.random });
}

for (const nodes of [3, 5]) {
  test(`when two of ${nodes} nodes lose their link, both give up their leaderships and cross-shard operations succeed`, async () => {
    await using harness = await ShardedHarness.open({ seed: nodes + 1, nodes, spreadLeaders: true });
    const { sim, textKv } = harness;
    await harness.runUntil(() => nodesThatLead(harness).size === nodes, 'every node to lead a shard');
    const a = sim.leader();
    const b = (a % nodes) + 1;
    partitionPair(harness, a, b);
    await harness.runFor(10_000);
    const stableLeaders = leaderships(harness);
    assert.ok(!nodesThatLead(harness).has(a) && !nodesThatLead(harness).has(b), `${stableLeaders}`);

    await harness.runUntilDone(
      textKv.transact(
        DIGIT_KEYS.map((key) => ({ put: key, value: 'x' })),
        options,
      ),
    );
    const scan = async (): Promise<string[]> => {
      const keys: string[] = [];
      for await (const { key } of textKv.scan({ snapshot: true, ...options })) keys.push(key);
      return keys;
    };
    assert.deepEqual(await harness.runUntilDone(scan()), DIGIT_KEYS);
    await harness.runFor(20_000);
    assert.deepEqual(leaderships(harness), stableLeaders, 'leadership must stay stable');

    sim.hub.heal();
    await harness.runUntil(() => nodesThatLead(harness).size === nodes, 'both nodes to lead shards again');
  });
}

test('two sites that are joined by one node serve all shards through every node', async () => {
  await using harness = await ShardedHarness.open({ seed: 2, nodes: 5, splits: '5' });
  const { sim, cluster } = harness;
  // Node 3 joins the sites {1, 2} and {4, 5}. It has no replica, so no leadership transfer can help.
  const [west = 0, east = 0] = (await harness.fetchShards()).shards.map(({ id }) => id);
  await harness.runUntilDone(Promise.all([cluster.move(west, [1, 2, 4]), cluster.move(east, [1, 4, 5])]));
  for (const a of [1, 2]) for (const b of [4, 5]) partitionPair(harness, a, b);
  await harness.runFor(10_000);
  for (const id of sim.ids) {
    const client = inProcessClient(harness, id);
    const kv = client.as('utf8', 'utf8');
    const value = `through ${id}`;
    const changes = ['0', '9'].map((prefix) => kv.watch({ prefix })[Symbol.asyncIterator]().next());
    await harness.runFor(100);
    await harness.runUntilDone(kv.transact(['0', '9'].map((key) => ({ put: key, value }))));
    for (const change of changes) assert.equal((await harness.runUntilDone(change)).value?.value, value);
    const scan = async (): Promise<string[]> => {
      const values: string[] = [];
      for await (const entry of kv.scan({ snapshot: true })) values.push(entry.value);
      return values;
    };
    assert.deepEqual(await harness.runUntilDone(scan()), [value, value]);
    assert.ok((await harness.runUntilDone(buffer(client.backup()))).length > 0);
    await harness.runUntilDone(client.close({ timeoutMs: 1 }));
  }
});

test('a node that reaches the only shard through a relay serves writes, but no backup from its outdated replica', async () => {
  await using harness = await ShardedHarness.open({ seed: 4, nodes: 4, splits: '' });
  const { sim } = harness;
  // Each node loses one link, so the leader stays.
  const leader = sim.leader();
  const [cutOff = 0, a = 0, b = 0] = sim.ids.filter((id) => id !== leader);
  partitionPair(harness, leader, cutOff);
  partitionPair(harness, a, b);
  await harness.runFor(5_000);
  const client = inProcessClient(harness, cutOff);
  await harness.runUntilDone(client.put('k', 'x'));
  await assert.rejects(harness.runUntilDone(buffer(client.backup({ timeoutMs: 1_000 }))), {
    code: 'ERAFT_READ_TIMEOUT',
  });
});

test('in an unsharded store, a follower that cannot reach the leader catches up after a leadership transfer', async () => {
  await using harness = await ShardedHarness.open({ seed: 7, nodes: 3, splits: '' });
  const { sim, textKv } = harness;
  const leader = sim.leader();
  const follower = (leader % 3) + 1;
  partitionPair(harness, leader, follower);
  await harness.runUntilDone(textKv.put('k', 'x'));
  // `metaReplica` is a node's replica of group 1.
  const commitAt = (id: number): number => sim.node(id).multiRaft?.metaReplica.inspect().raft.commit ?? 0;
  const commit = commitAt(leader);
  await harness.runUntil(() => commitAt(follower) >= commit, 'the follower to commit the write', 15_000);
});

test('a crashed or fully isolated node does not cause a leadership transfer', async () => {
  await using harness = await ShardedHarness.open({ seed: 8, nodes: 5, splits: '' });
  const { sim } = harness;
  const before = leaderships(harness);
  const [crashedNode = 0, isolatedNode = 0] = sim.ids.filter((id) => id !== sim.leader());
  await harness.crash(crashedNode);
  await harness.runFor(10_000);
  sim.hub.partition(
    [isolatedNode],
    sim.ids.filter((id) => id !== isolatedNode),
  );
  for (const id of sim.ids) sim.hub.disconnect(isolatedNode, id);
  await harness.runFor(10_000);
  await harness.start(crashedNode);
  sim.hub.heal();
  await harness.runFor(10_000);
  assert.deepEqual(leaderships(harness), before);
});

test('two partially partitioned nodes still receive the replicas of a removed node', async () => {
  await using harness = await ShardedHarness.open({ seed: 9, nodes: 4 });
  const [a = 0, b = 0, leavingNode = 0] = harness.sim.ids.filter((id) => id !== harness.sim.leader());
  partitionPair(harness, a, b);
  await harness.runFor(8_000);
  await harness.removeNodes(leavingNode);
  for (const { nodes } of (await harness.fetchShards()).shards) assert.equal(nodes.length, 3);
});

test('a node that missed a membership change does not cause a false report of a partial partition', async () => {
  await using harness = await ShardedHarness.open({ seed: 3, nodes: 5 });
  const { sim } = harness;
  await harness.runFor(2_000);
  // With its disk stalled, this follower misses the addition of the new node.
  sim.node((sim.leader() % 5) + 1).isDiskStalled = true;
  await harness.runFor(3_000);
  const newNode = await harness.addNode();
  await harness.runFor(8_000);
  await harness.crash(newNode);
  await harness.runFor(10_000);
  // Nodes tell each other how many peers they cannot reach. The leader must not conclude that it misses more than
  // others.
  assert.equal(sim.node(sim.leader()).multiRaft?.cluster.hasBrokenLink(sim.leader()), false);
});

test('in a partial partition, leadership moves to the third node even if its disk stalled earlier', async () => {
  await using harness = await ShardedHarness.open({ seed: 10, nodes: 3, splits: '' });
  const { sim, textKv } = harness;
  const a = sim.leader();
  const [b = 0, c = 0] = sim.ids.filter((id) => id !== a);
  sim.node(c).isDiskStalled = true;
  await harness.runUntilDone(textKv.put('k', 'x'));
  await harness.runFor(4_000);
  sim.node(c).isDiskStalled = false;
  await harness.runFor(5_000);
  partitionPair(harness, a, b);
  await harness.runUntil(() => nodesThatLead(harness).has(c), 'the third node to lead', 15_000);
});

test('partial partitions never leave a quiesced shard with two leaders', async () => {
  await using harness = await ShardedHarness.open({ seed: 1, nodes: 4 });
  await harness.runFor(5_000);
  // Each node loses one link, so no node is better connected and none transfers leadership.
  partitionPair(harness, 1, 2);
  partitionPair(harness, 3, 4);
  for (let i = 0; i < 20; i++) {
    await harness.runFor(1_000);
    const ledGroups = leaderships(harness).map((text) => text.split(',')[0]);
    assert.deepEqual(ledGroups, [...new Set(ledGroups)], `${leaderships(harness)}`);
  }
});

test('a flapping link does not move leadership back and forth', async () => {
  await using harness = await ShardedHarness.open({ seed: 12, nodes: 3, spreadLeaders: true });
  const flap = async (): Promise<void> => {
    partitionPair(harness, 1, 2);
    await harness.runFor(8_000);
    harness.sim.hub.heal();
    await harness.runFor(4_000);
  };
  await flap();
  const before = leaderships(harness);
  for (let i = 0; i < 4; i++) await flap();
  assert.deepEqual(leaderships(harness), before);
});

test('a rejected leadership transfer appends nothing to the log', async (t) => {
  await using harness = await ShardedHarness.open({ seed: 13, nodes: 3, splits: '' });
  const { sim } = harness;
  await harness.runUntilDone(harness.textKv.put('k', 'x', { ttlMs: 1e8 }));
  const crashedNode = (sim.leader() % 3) + 1;
  await harness.crash(crashedNode);
  await harness.runFor(2_000); // Until the leader has noticed the crash, it accepts the transfer.
  const lastIndex = (): number => sim.node(sim.leader()).multiRaft?.metaReplica.lastIndex ?? 0;
  const before = lastIndex();
  const transfers = t.mock.method(sim.node(sim.leader()).multiRaft?.metaReplica ?? assert.fail(), 'transferLeadership');
  // Requests a leadership transfer to the crashed node.
  await assert.rejects(harness.runUntilDone(harness.cluster.lead(crashedNode, { timeoutMs: 1_000 })), {
    code: 'ERAFT_TIMEOUT',
  });
  assert.ok(transfers.mock.callCount() > 0 && transfers.mock.calls.every(({ result }) => result === false));
  assert.equal(lastIndex(), before);
});

test('a link that breaks repeatedly counts as a partial partition, but a node that restarts repeatedly does not', async () => {
  await using harness = await ShardedHarness.open({ seed: 14, nodes: 3, splits: '' });
  const { sim } = harness;
  const a = sim.leader();
  const [b = 0, c = 0] = sim.ids.filter((id) => id !== a);
  for (let i = 0; i < 4; i++) {
    await harness.crash(c);
    await harness.start(c);
    await harness.runFor(3_000);
  }
  await harness.runFor(5_000);
  assert.equal(sim.leader(), a);
  for (let i = 0; i < 4; i++) {
    sim.hub.disconnect(a, b);
    sim.hub.heal();
    await harness.runFor(3_000);
  }
  await harness.runFor(5_000);
  assert.equal(sim.leader(), c);
});

test('after one node has flapped, the restart of another does not make the healthy nodes give up leadership', async () => {
  await using harness = await ShardedHarness.open({ seed: 15, nodes: 5, splits: '' });
  const { sim } = harness;
  const leader = sim.leader();
  const [flapping = 0, restarted = 0, healthy = 0] = sim.ids.filter((id) => id !== leader);
  for (let i = 0; i < 4; i++) {
    for (const id of sim.ids) if (id !== flapping) sim.hub.disconnect(flapping, id);
    sim.hub.heal();
    await harness.runFor(3_000);
  }
  await harness.crash(restarted);
  await harness.start(restarted);
  await harness.runFor(8_000);
  assert.equal(sim.leader(), leader);
  assert.equal(sim.node(leader).multiRaft?.cluster.hasBrokenLink(healthy), false);
});

for (const [linkAgeMs, isKept] of [
  [0, true],
  [2_000, false],
] as const) {
  test(`a request to reconnect ${isKept ? 'keeps' : 'closes'} a link that has been open for ${linkAgeMs} ms`, async (t) => {
    await using harness = await ShardedHarness.open({ seed: 16, nodes: 3, splits: '' });
    const { sim } = harness;
    const leader = sim.leader();
    const restarted = (leader % 3) + 1;
    await harness.crash(restarted);
    await harness.start(restarted);
    await harness.runUntil(() => sim.node(restarted).multiRaft?.metaReplica.leader === leader, 'the link to open');
    await harness.runFor(linkAgeMs);
    const disconnect = t.mock.method(sim.hub, 'disconnect');
    for (const frame of encodeControlMessages([{ type: 'reconnect', group: META_GROUP }])) {
      const head = frame.subarray(PEER_PREFIX_BYTES);
      sim.node(restarted).peerEvents?.onFrame(leader, PEER_FRAME.controlMessages, head, new Uint8Array(0));
    }
    assert.equal(disconnect.mock.callCount(), isKept ? 0 : 1);
  });
}
