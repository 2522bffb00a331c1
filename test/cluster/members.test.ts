// Membership changes under load, with real processes. No write may be lost or applied twice, and no client may see an
// error.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { underLoad } from './fleet.js';

/** The size of the cluster in which every node is replaced. */
const MACHINES = process.env.ERAFT_SOAK === '1' ? 5 : 3;

test('when a single node grows to three and five nodes and shrinks to three while processes are killed, no write fails', () =>
  underLoad(async (fleet, client, load, first) => {
    await fleet.start(2);
    await fleet.start(3);
    await first.says(/"voters":\[1,2,3\]/);
    await fleet.stop(2, 'SIGKILL');
    await load.progress(100);
    await fleet.start(2);

    await client.cluster.setVoters(5);
    await fleet.start(4);
    await fleet.start(5);
    await first.says(/"voters":\[1,2,3,4,5\]/);
    const leader = (await client.cluster.nodes()).find((node) => node.leader)?.id ?? 0;
    await fleet.stop(leader, 'SIGKILL');
    await load.progress(100);
    await fleet.start(leader);

    await client.cluster.setVoters(3);
    for (const id of [1, 2]) {
      await client.cluster.remove(id);
      await fleet.stop(id);
      await load.progress(100);
    }
    assert.deepEqual(
      (await client.cluster.nodes()).map(({ id, role }) => [id, role]),
      [3, 4, 5].map((id) => [id, 'voter']),
    );
    return 5;
  }));

test(`when each of ${MACHINES} nodes is destroyed and replaced, one at a time, no write fails`, () =>
  underLoad(async (fleet, client, load, first) => {
    await client.cluster.setVoters(MACHINES);
    for (let machine = 2; machine <= MACHINES; machine++) await fleet.start(machine);
    const all = Array.from({ length: MACHINES }, (_, i) => i + 1);
    await first.says(new RegExp(`"voters":\\[${all.join()}\\]`));
    for (const lost of all) {
      await fleet.lose(lost);
      const newcomer = MACHINES + lost;
      await fleet.start(newcomer);
      const nodes = await client.cluster.replace(lost, newcomer, { timeoutMs: 60_000 });
      assert.equal(nodes.filter(({ role }) => role === 'voter').length, MACHINES);
      await load.progress(100);
    }
    return MACHINES + 1;
  }));
