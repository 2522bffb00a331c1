// These tests run in virtual time, but need their own process, because one of them replaces methods of Map and Set.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { KeyValueClient } from '../../../ts/client/key-value-client.js';
import { LocalTransport } from '../../../ts/client/local-transport.js';
import { ProcessClock } from '../../../ts/simulation/virtual-clock.js';
import { collectGarbage } from '../../support/garbage.js';
import { membersFrame } from '../../support/simulated/frames.js';
import { changeMembership } from '../../support/simulated/membership.js';
import { ShardedHarness } from '../../support/simulated/sharded-harness.js';
import { requestPlacement, runForAsync } from '../../support/simulated/shards.js';
import { FrameClient, Simulation } from '../../support/simulated/simulation.js';

for (const [name, removed, splits] of [
  ['leader', 1, ''],
  ['follower', 3, ''],
  ['node with shards', 3, '5'],
] as const) {
  test(`an embedded watch on a removed ${name} ends with an error, and a client's watch continues`, async () => {
    await using harness = await ShardedHarness.open({ seed: 6310, nodes: 3, splits });
    const { sim, cluster, client } = harness;
    await harness.runUntilDone(cluster.lead(1));
    const clock = new ProcessClock(sim.time);
    const transport = new LocalTransport(sim.kvNode(removed).service);
    const embedded = new KeyValueClient({ transport, clock, keepAliveClock: clock, random: sim.random });
    const nextPut = async (kv: Pick<typeof client, 'watch'>): Promise<void> => {
      for await (const { type } of kv.watch({ prefix: 'a' })) if (type === 'put') return;
    };
    const watches = [assert.rejects(nextPut(embedded), { code: 'ERAFT_IDENTITY_MISMATCH' }), nextPut(client)];
    await harness.runFor(500);
    await harness.runUntilDone(cluster.remove(removed, { force: true }));
    await harness.runFor(5_000);
    await harness.runUntilDone(Promise.all([...watches, client.put('a', 'b')]));
  });
}

/** Records each map and set that receives `key`, with the code that added it. */
function trackCollections(key: number) {
  const found: { readonly collection: WeakRef<Map<unknown, unknown> | Set<unknown>>; readonly site: string }[] = [];
  const [{ set }, { add }] = [Map.prototype, Set.prototype];
  const track = (collection: Map<unknown, unknown> | Set<unknown>, added: unknown): void => {
    if (added !== key || collection.has(key)) return;
    found.push({ collection: new WeakRef(collection), site: new Error('site').stack?.split('\n')[3] ?? '' });
  };
  Map.prototype.set = function (added, value) {
    track(this, added);
    return set.call(this, added, value);
  };
  Set.prototype.add = function (added) {
    track(this, added);
    return add.call(this, added);
  };
  return {
    sitesThatKeepKey() {
      const live = new Map(found.map(({ collection, site }) => [collection.deref(), site]));
      return [...live].filter(([collection]) => collection?.has(key)).map(([, site]) => site);
    },
    [Symbol.dispose]() {
      Map.prototype.set = set;
      Set.prototype.add = add;
    },
  };
}

test('no map or set of a node keeps a removed peer, except for the votes of the last election', async () => {
  const peer = 7_777;
  using tracker = trackCollections(peer);
  // The members of a configuration and the simulated network are not state that a node keeps about its peers.
  const sites = () =>
    tracker
      .sitesThatKeepKey()
      .filter((site) => /\/ts\/(kv|multiraft|placement|raft|\w+\/service)\//.test(site) && !/candidate/.test(site));
  await using sim = await Simulation.start({ seed: 6311, ids: [1, 2, peer] });
  for (const id of [2, 1]) changeMembership(sim, new FrameClient(sim), { type: 'lead', id });
  await requestPlacement(sim, sim.waitForLeader(), { type: 'split', key: btoa('m') });
  await runForAsync(sim, 3_000);
  await sim.crash(peer);
  assert.notDeepEqual(sites(), []);
  await runForAsync(sim, 3_000);
  new FrameClient(sim).send(sim.waitForLeader(), membersFrame({ type: 'remove', id: peer }));
  await runForAsync(sim, 65_000);
  await setImmediate();
  collectGarbage();
  // The peer's own objects may still exist, so a site leaks only if it keeps the id more than once.
  assert.deepEqual(
    sites().filter((site, i, all) => all.indexOf(site) < i),
    [],
  );
});
