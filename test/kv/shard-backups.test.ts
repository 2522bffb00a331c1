// Backups of a cluster with several shards, during splits, moves and node failures.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { test } from 'node:test';
import { encodeBackupRequest } from '../../ts/proto/backup-frames.js';
import { decodeError } from '../../ts/proto/control-frames.js';
import { FRAME, frameBody } from '../../ts/proto/frame.js';
import type { ShardInfo } from '../../ts/proto/placement.js';
import { entriesOf } from '../simulation/backup-file.js';
import { goldenFile } from '../support/golden.js';
import { maskNumbers } from '../support/messages.js';
import { codeOf, putFrame } from '../support/simulated/frames.js';
import { base64, of, place, until } from '../support/simulated/shards.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';
import { ask, backup } from './backups.js';

const assertGolden = goldenFile(import.meta.url);

const KEYS = [...'abcdefghijklmnopqrst'];
/** Returns an incompressible value for `key`. About three such values fill one part of a backup. */
const textOf = (key: string): string =>
  Array.from({ length: 2_000 }, (_, i) => createHash('sha512').update(`${key}${i}`).digest('base64')).join('');

/** Starts five nodes with four shards. Also returns a node, `backupNode`, that has no replica of `remoteShard`. */
async function startShardedCluster(seed: number): Promise<{ sim: Simulation; leader: number; by: number; far: ShardInfo }> {
  const sim = await Simulation.start({ seed, ids: [1, 2, 3, 4, 5] });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  for (const key of KEYS) {
    assert.equal(codeOf(asker.ask(leader, putFrame([{ key, value: textOf(key) }]))), 'written');
  }
  for (const key of ['f', 'k', 'p']) await place(sim, leader, { type: 'split', key: base64(key) });
  for (;;) {
    const { shards } = await place(sim, leader, { type: 'shards' });
    const isSettled = shards.every(({ nodes, learners }) => nodes.length === 3 && learners.length === 0);
    const far = shards.at(-1);
    const by = sim.ids.find((id) => id !== leader && !far?.nodes.includes(id));
    if (isSettled && far !== undefined && by !== undefined) {
      const held = shards.filter(({ nodes }) => nodes.includes(by)).length;
      if (sim.node(by).service.status().shardsHeld === held) return { sim, leader, by, far };
    }
    const end = sim.time.now() + 100;
    await until(sim, () => sim.time.now() >= end, 'time to pass');
  }
}

function check(bytes: Buffer | string): void {
  assert.ok(bytes instanceof Buffer, String(bytes));
  const found = [...entriesOf(bytes)].map(([key, { value }]) => [key, value === textOf(key)]);
  assert.deepEqual(
    found,
    KEYS.map((key) => [key, true]),
  );
}

test('a backup taken while shards split and move contains each key exactly once', async () => {
  const { sim, leader, by, far } = await startShardedCluster(321);
  await using _ = sim;
  const [from = 0, ...others] = far.nodes;
  const changes = [
    () => place(sim, leader, { type: 'split', key: base64('c') }), // In or just after the range already read.
    () => place(sim, leader, { type: 'split', key: base64('h') }),
    () => place(sim, leader, { type: 'split', key: base64('r') }),
    () => place(sim, leader, { type: 'move', shard: far.shard, nodes: [by, ...others] }),
  ];
  const bytes = await backup(sim, by, 1, async () => {
    await changes.shift()?.();
  });
  check(bytes);
  assert.deepEqual([changes.length, from === by], [0, false]);
});

test('a backup from a node that missed a split has the current values of the keys that moved', async () => {
  await using sim = await Simulation.start({ seed: 323 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  asker.ask(leader, putFrame([{ key: 'x', value: 'before' }]));
  await place(sim, leader, { type: 'split', key: base64('m') });
  sim.run(1_000);
  const [behind = 0] = sim.ids.filter((id) => id !== leader);
  const held = (): number | undefined => sim.node(behind).service.status().shardsHeld;
  for (const other of sim.ids) if (other !== behind) sim.hub.partitionOneWay(other, behind);
  const known = held();
  const { shards } = await place(sim, leader, { type: 'split', key: base64('t') });
  const newest = shards.at(-1)?.shard ?? 0;
  assert.equal(codeOf(asker.ask(leader, of(newest, putFrame([{ key: 'x', value: 'after' }])))), 'written');
  assert.equal(held(), known, 'the node must have missed the split');
  sim.hub.partition();
  const bytes = await backup(sim, behind, 1);
  assert.ok(bytes instanceof Buffer, String(bytes));
  assert.equal(entriesOf(bytes).get('x')?.value, 'after');
});

test('a partition while a remote shard is transferred fails the backup, and the next backup is complete', async () => {
  const { sim, by } = await startShardedCluster(322);
  await using _ = sim;
  let isCut = false;
  const broken = await backup(sim, by, 1, async (parts) => {
    const begun = Buffer.concat(parts).toString('latin1').split('ERAFTSNP').length - 1;
    if (begun < 4 || isCut) return;
    isCut = true;
    for (const other of sim.ids) if (other !== by) sim.hub.partitionOneWay(other, by);
  });
  assert.equal(broken, 'ERAFT_SNAPSHOT_LOST');
  sim.hub.partition();
  check(await backup(sim, by, 2));
});

test('a backup that times out on a shard without a quorum names the shard in its error', async () => {
  const { sim, by, far } = await startShardedCluster(325); // Other shards may lose their quorum too.
  await using _ = sim;
  for (const id of far.nodes.slice(0, 2)) await sim.crash(id);
  for (let number = 0; ; number++) {
    const answer = await ask(sim, by, encodeBackupRequest({ backup: 1, node: 0, chunkIndex: number }));
    if (answer[0] !== FRAME.error) continue;
    const { code, message } = decodeError(frameBody(answer));
    assert.equal(code, 'ERAFT_READ_TIMEOUT');
    assertGolden('backup waits for a shard', maskNumbers(message));
    return;
  }
});
