// Backups and requested snapshots over whole replicas, in virtual time: what they hold, and whoever is asked.
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { type Compaction, decodeCompactReply, encodeCompactRequest, NO_PART } from '../../ts/proto/backup-frames.js';
import { frameBody } from '../../ts/proto/frame.js';
import { inspectFiles } from '../../ts/storage/files.js';
import { codeOf, putFrame } from '../support/simulated/frames.js';
import { Asker, Simulation } from '../support/simulated/simulation.js';
import { ask, part } from './backups.js';

async function revisionOf(bytes: Uint8Array): Promise<number> {
  const folder = mkdtempSync(join(tmpdir(), 'eraft-backups-'));
  try {
    writeFileSync(join(folder, 'all.snap'), bytes);
    const found = await inspectFiles(join(folder, 'all.snap'));
    return found.kind === 'snapshot' ? found.revision : 0;
  } finally {
    rmSync(folder, { recursive: true });
  }
}

test('a follower makes a backup of everything that was answered before, and passes requests on', async () => {
  await using sim = await Simulation.start({ seed: 301 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  const [follower = 0, other = 0] = sim.ids.filter((id) => id !== leader);
  for (let i = 0; i < 5; i++) {
    const written = asker.ask(leader, putFrame([{ key: `k${i}`, value: `${i}` }]));
    assert.ok(written.kind === 'written');
    const { revision } = written;
    assert.ok(sim.node(follower).service.status().revision < revision, 'it has not applied the write yet');
    const first = await part(sim, follower, { backup: 7 + i, part: 0 });
    assert.ok(first instanceof Buffer, String(first));
    assert.equal(await revisionOf(first), revision);
    // The answer was lost with a connection, and the next one leads elsewhere.
    assert.deepEqual(await part(sim, other, { backup: 7 + i, part: 0, replica: follower }), first);
    assert.deepEqual(await part(sim, leader, { backup: 7 + i, part: 1, replica: follower }), Buffer.alloc(0));
    assert.deepEqual(await part(sim, leader, { backup: 7 + i, part: NO_PART, replica: follower }), Buffer.alloc(0));
    assert.equal(await part(sim, follower, { backup: 7 + i, part: 2 }), 'ERAFT_SNAPSHOT_LOST');
  }
});

test('a backup that has been read to its end takes no place of others', async () => {
  await using sim = await Simulation.start({ seed: 303 });
  const leader = sim.untilLeader();
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  for (let backup = 1; backup <= 12; backup++) {
    for (const number of [0, 1]) {
      const bytes = await part(sim, leader, { backup, part: number });
      assert.ok(bytes instanceof Buffer, `backup ${backup}: ${bytes}`);
      assert.equal(bytes.length === 0, number === 1);
    }
  }
});

test('places of readers that went away are given to others', async () => {
  await using sim = await Simulation.start({ seed: 304 });
  const leader = sim.untilLeader();
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  const readers = Array.from({ length: 9 }, () => ({ alive: true }));
  const begin = (backup: number): Promise<Buffer | string> =>
    part(sim, leader, { backup, part: 0 }, readers[backup - 1]);
  for (let backup = 1; backup <= 8; backup++) assert.ok((await begin(backup)) instanceof Buffer);
  assert.equal(await begin(9), 'ERAFT_OVERLOADED');
  for (const reader of readers.slice(2, 4)) reader.alive = false;
  assert.ok((await begin(9)) instanceof Buffer);
  assert.equal(await part(sim, leader, { backup: 3, part: 1 }), 'ERAFT_SNAPSHOT_LOST');
  assert.ok((await part(sim, leader, { backup: 1, part: 1 })) instanceof Buffer, 'one that is read goes on');
});

test('a reader that has taken all places and fallen silent keeps one', async () => {
  await using sim = await Simulation.start({ seed: 305 });
  const leader = sim.untilLeader();
  assert.equal(codeOf(new Asker(sim).ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  const frozen = { alive: true };
  for (let backup = 1; backup <= 8; backup++) await part(sim, leader, { backup, part: 0 }, frozen);
  assert.equal(await part(sim, leader, { backup: 9, part: 0 }), 'ERAFT_OVERLOADED');
  sim.run(2_100);
  assert.ok((await part(sim, leader, { backup: 9, part: 0 })) instanceof Buffer);
  assert.equal(await part(sim, leader, { backup: 2, part: 1 }), 'ERAFT_SNAPSHOT_LOST');
});

test('replicas that are there make snapshots on request; one that is away is named', async () => {
  await using sim = await Simulation.start({ seed: 302 });
  const asker = new Asker(sim);
  const leader = sim.untilLeader();
  assert.equal(codeOf(asker.ask(leader, putFrame([{ key: 'a', value: '1' }]))), 'written');
  sim.run(100); // followers apply a little later
  const [away = 0, asked = 0] = sim.ids.filter((id) => id !== leader);
  await sim.crash(away);
  let found: readonly Compaction[];
  do found = decodeCompactReply(frameBody(await ask(sim, asked, encodeCompactRequest(9))));
  while (found.some(({ state }) => state === 'making'));
  assert.deepEqual(Object.fromEntries(found.map(({ replica, state }) => [replica, state])), {
    [leader]: 'made',
    [asked]: 'made',
    [away]: 'unreachable',
  });
  assert.deepEqual(decodeCompactReply(frameBody(await ask(sim, leader, encodeCompactRequest(9)))), found);
});
