// What the controller orders, with a cluster that does none of it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Atlas } from '../../ts/cluster/atlas.js';
import { Controller } from '../../ts/cluster/controller.js';
import { foundedBy } from '../../ts/proto/group-conf.js';
import type { GroupWord, ShardFacts } from '../../ts/proto/group-words.js';
import { MemoryRows } from './rows.js';

const MINUTE_MS = 60_000;

/** Shards that live on node 1, and are to live elsewhere: group to node. */
function cluster(wanted: Readonly<Record<number, number>>) {
  const atlas = new Atlas(1);
  const groups = Object.keys(wanted).map(Number);
  for (const [i, group] of groups.entries()) {
    const [start, end] = [i, i + 1].map((at) => (at === 0 || at === groups.length ? '' : `${at}`));
    const facts = { group, start: start ?? '', end: end ?? '', nodes: [1], learners: [], leader: 1, bytes: 0 };
    atlas.learn({ ...facts, term: 1, index: 1, conf: 1, over: false, system: false } satisfies ShardFacts);
  }
  const pins = Object.entries(wanted).map(([group, node]) => [`pin/${group}`, `[${node}]`] as const);
  const nodes = [1, 2, 3].map((id) => ({ id, machine: '', zone: '', stays: true, isFit: true }));
  let orders: GroupWord[] = [];
  const controller = new Controller({
    atlas,
    rows: new MemoryRows({ 'setting/replicas': '1', ...Object.fromEntries(pins) }),
    first: 1,
    shardsOfNodeMax: 100,
    conf: () => foundedBy([1, 2, 3]),
    isSharded: () => true,
    leads: () => true,
    nodes: () => nodes,
    order: (word) => orders.push(word),
    wake: () => undefined,
    logger: { info: () => undefined, warn: (what, fields) => assert.fail(`${what}: ${fields?.error}`) },
  });
  let now = 0;
  /** The groups that were told to move meanwhile. */
  const pass = async (ms: number): Promise<number[]> => {
    orders = [];
    for (const end = now + ms; now < end; now += 1_000) {
      controller.tick(now);
      await new Promise(setImmediate);
    }
    return [...new Set(orders.filter(({ what }) => what === 'place').map(({ group }) => group))].sort();
  };
  return { pass };
}

test('two shards move at a time; moves that do not end hold up the others for ten minutes', async () => {
  const { pass } = cluster({ 2: 2, 3: 2, 4: 3 });
  assert.deepEqual(await pass(9 * MINUTE_MS), [2, 3]);
  assert.deepEqual(await pass(2 * MINUTE_MS), [2, 3, 4]);
});
