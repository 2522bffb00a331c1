// Shard moves under load, with real processes. No write may be lost, duplicated or reordered, and no client may see an
// error.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Client, ShardInfo } from '../../ts/client.js';
import { underLoad } from './fleet.js';
import type { Workload } from './workload.js';

/** These split keys give each shard the keys of two of the sixteen writers. */
const SPLITS = ['1', '11', '13', '15', '3', '5', '7'].map((digits) => `writer-${digits}`);

/** Waits, under load, until every shard has three voters and no learners, and satisfies `predicate`. */
async function shardsAre(client: Client, load: Workload, is: (shard: ShardInfo) => boolean): Promise<void> {
  for (;;) {
    const { shards } = await client.cluster.shards();
    if (shards.every((shard) => shard.nodes.length === 3 && shard.learners.length === 0 && is(shard))) return;
    await load.progress(10);
  }
}

test('with five nodes and eight shards, no write fails while one node joins, one leaves and one is killed and restarted', () =>
  underLoad(async (fleet, client, load) => {
    for (let machine = 2; machine <= 5; machine++) await fleet.start(machine);
    for (const key of SPLITS) await client.cluster.split(key);
    await shardsAre(client, load, () => true);

    await fleet.start(6);
    const before = (await client.cluster.shards()).number;
    await client.cluster.remove(2, { timeoutMs: 60_000 });
    await fleet.stop(2);
    await shardsAre(client, load, ({ nodes }) => !nodes.includes(2));
    const { number, shards } = await client.cluster.shards();
    assert.ok(number > before);
    assert.equal(shards.length, 1 + SPLITS.length);
    assert.ok(shards.some(({ nodes }) => nodes.includes(6)));

    const killed = shards[0]?.leader ?? 0;
    await fleet.stop(killed, 'SIGKILL');
    await load.progress(200);
    await fleet.start(killed);
    await load.progress(200);
    await shardsAre(client, load, ({ leader }) => leader !== null);
    return killed;
  }));
