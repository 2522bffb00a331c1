// Tests corrupt files, I/O errors and power loss. The storage engine must either recover or report an error, and never
// return wrong data.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { deleteMemoryDisk, setMemoryDiskCapacity, corruptMemoryDisk, type Storage, type StorageOptions } from '../../ts/storage/index.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions, goldenErrors, maskNumbers } from '../support/messages.js';
import { folder, GROUP, Held, puts } from '../support/storage.js';
import { refused } from './refused.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

const simulated = (
  memoryDisk: string,
  seed: number,
): Pick<StorageOptions, 'dir' | 'mode' | 'memoryDisk' | 'entropy' | 'segmentBytes'> => ({
  dir: '/data',
  mode: 'stepped',
  memoryDisk,
  entropy: (seed + 1).toString(16).padStart(16, '0').repeat(4),
  segmentBytes: 64 * 1024,
});

function settle(storage: Storage): void {
  while (storage.step());
}

async function filled(dir: string): Promise<void> {
  const held = await Held.open({ dir });
  held.storage.markInitialized();
  for (let n = 0; n < 20; n++) await held.write(puts({ [`key-${n}`]: `value-${n}` }));
  await held.close();
}

test('a bit flip in acknowledged entries fails the open and leaves the file unchanged', async (t) => {
  const dir = folder(t);
  await filled(dir);
  const log = join(dir, 'log');
  const segment = join(
    log,
    readdirSync(log)
      .sort()
      .find((name) => readFileSync(join(log, name)).includes('value-7')) ?? '',
  );
  const before = readFileSync(segment);
  const damaged = Buffer.from(before);
  const at = damaged.indexOf('value-7');
  damaged[at] = (damaged[at] ?? 0) ^ 1;
  writeFileSync(segment, damaged);
  await assert.rejects(Held.open({ dir }), goldenError('damaged log', 'ERAFT_DATA_DAMAGED', { mask: maskNumbers }));
  assert.deepEqual(readFileSync(segment), damaged, 'a failed open must not modify the segment');
  writeFileSync(segment, before);
  const held = await Held.open({ dir });
  assert.equal(held.peek('key-7') ?? 'value-7', 'value-7');
  await held.close();
});

test('a corrupt RocksDB manifest fails the open with ERAFT_DATA_DAMAGED', async (t) => {
  const dir = folder(t);
  await filled(dir);
  const store = join(dir, 'store');
  const manifest = readdirSync(store).find((name) => name.startsWith('MANIFEST')) ?? '';
  writeFileSync(join(store, manifest), 'no manifest');
  await assert.rejects(Held.open({ dir }), goldenError('damaged store', 'ERAFT_DATA_DAMAGED', { mask: maskNumbers }));
});

test('a missing WAL next to a non-empty store fails the open with ERAFT_DATA_DAMAGED', async (t) => {
  const dir = folder(t);
  await filled(dir);
  rmSync(join(dir, 'log'), { recursive: true });
  await assert.rejects(Held.open({ dir }), goldenError('missing log', 'ERAFT_DATA_DAMAGED', { mask: maskNumbers }));
});

test('after a power loss, every entry that was reported as durable is recovered', async () => {
  for (let seed = 0; seed < 20; seed++) {
    const name = `power-${seed}`;
    const held = await Held.open(simulated(name, seed));
    let durable = 0;
    for (let n = 0; n < seed; n++) {
      held.submit(puts({ [`key-${n}`]: `value-${n}` }));
      if (n % 3 === 0) held.storage.step();
      // Each entry is one submission, so the WAL sequence number equals the index.
      durable = held.storage.poll().durableSeq;
    }
    held.storage.crash(seed);
    assert.equal(held.storage.poll().failureCode, 12);
    const again = await Held.open(simulated(name, seed + 100));
    assert.ok(again.index >= durable && again.index <= seed, `${durable} <= ${again.index} <= ${seed}, seed ${seed}`);
    again.storage.stateMachine.apply(GROUP, again.index, false, true);
    settle(again.storage);
    for (let n = 0; n < again.index; n++) assert.equal(again.peek(`key-${n}`), `value-${n}`, `seed ${seed}`);
    await again.close();
    deleteMemoryDisk(name);
  }
});

test('a frame that is torn by a power loss before its fsync is dropped, not reported as corruption', async () => {
  const lastIndexes = new Set<number>();
  for (let seed = 0; seed < 20; seed++) {
    const name = `torn-${seed}`;
    const held = await Held.open(simulated(name, seed));
    held.submit(puts({ synced: '1' }));
    settle(held.storage);
    held.submit(puts({ torn: 'x'.repeat(2_000) })); // Spans several sectors, any subset of which may reach the disk.
    held.storage.failOperation(2, 'power-loss'); // Operation 1 is the write, and operation 2 is the fsync.
    settle(held.storage);
    assert.equal(held.storage.poll().durableSeq, 1);
    held.storage.crash(seed);
    const again = await Held.open(simulated(name, seed + 100));
    lastIndexes.add(again.index);
    await again.close();
    deleteMemoryDisk(name);
  }
  assert.equal(Math.min(...lastIndexes), 1);
});

test('a failed WAL write fails the storage engine with its cause, and is never retried', async () => {
  const held = await Held.open(simulated('failing', 1));
  held.submit(puts({ a: '1' }));
  settle(held.storage);
  held.submit(puts({ a: '2' }));
  held.storage.failOperation(1, 'error');
  settle(held.storage);
  assert.equal(held.storage.poll().failureCode, 48);
  assert.equal(held.storage.poll().durableSeq, 1);
  goldenError('log write fails', 'ERAFT_FAILED', { mask: maskNumbers })(held.storage.failure());
  assert.throws(() => held.submit(puts({ a: '3' })), refused('ERAFT_FAILED'));
  assert.throws(() => held.storage.stateMachine.apply(GROUP, 1, true, true), refused('ERAFT_FAILED'));
  held.storage.crash(1);
  const again = await Held.open(simulated('failing', 2));
  assert.ok(again.index >= 1);
  await again.close();
  deleteMemoryDisk('failing');
});

/** Runs a simulated workload with three crashes, and returns the observable state after each step. */
async function trace(seed: number): Promise<string> {
  const name = `trace-${seed}`;
  const lines: string[] = [];
  for (let life = 0; life < 3; life++) {
    const held = await Held.open(simulated(name, seed));
    lines.push(JSON.stringify([held.storage.identity, held.storage.recoveredGroups()]));
    for (let n = 0; n < 30; n++) {
      held.submit(puts({ [`key-${(n * seed) % 7}`]: `${life}-${n}` }));
      if ((n * seed) % 3 === 0) lines.push(`step ${held.storage.step()}`);
      if (n % 5 === 0) held.storage.stateMachine.apply(GROUP, held.storage.poll().durableSeq, true, true);
      if (n % 11 === 0) held.storage.stateMachine.flush();
      lines.push(JSON.stringify([held.storage.poll(), held.storage.stateMachine.appliedIndex(GROUP), held.results().length]));
      if (held.storage.poll().failureCode !== 0) break;
      if (n === 20 && life === 1) held.storage.failOperation(2, 'power-loss');
    }
    held.storage.crash(seed + life);
  }
  deleteMemoryDisk(name);
  return lines.join('\n');
}

test('the same seed gives the same trace', async () => {
  for (const seed of [1, 5, 8]) assert.equal(await trace(seed), await trace(seed), `seed ${seed}`);
  assert.ok((await trace(1)) !== (await trace(5)), 'different seeds must give different traces');
});

test('the in-memory disk supports a capacity limit, bit rot, durable-state queries and digests', async () => {
  const held = await Held.open(simulated('controls', 1));
  const { storage } = held;
  for (let n = 0; n < 5; n++) held.submit(puts({ [`key-${n}`]: 'value' }));
  assert.deepEqual(storage.durableLog(GROUP), { term: 0, vote: 0, commit: 0, first: 1, last: 0, lastTerm: 0 });
  settle(storage);
  assert.equal(storage.durableLog(GROUP).last, 5);
  storage.stateMachine.apply(GROUP, 4, false, true);
  const before = storage.digest(GROUP);
  assert.equal(before.applied, 4);
  assert.match(before.digest, /^[0-9a-f]{24}$/);
  storage.stateMachine.apply(GROUP, 5, false, true);
  assert.notEqual(storage.digest(GROUP).digest, before.digest);

  storage.setCapacity(0);
  storage.stateMachine.flush();
  settle(storage);
  assert.equal(storage.poll().diskFull, true);
  setMemoryDiskCapacity('controls', -1);
  storage.stateMachine.flush();
  settle(storage);
  assert.equal(storage.stateMachine.flushedIndex(GROUP), 5);

  assert.throws(() => corruptMemoryDisk('controls', 1), goldenError('bit rot on an open disk', 'ERAFT_DATA_LOCKED'));
  await held.close();
  assert.match(corruptMemoryDisk('controls', 1), /\/data\/log\/0000000000000001\.log/);
  await assert.rejects(
    Held.open(simulated('controls', 2)),
    goldenError('damaged log in memory', 'ERAFT_DATA_DAMAGED', { mask: maskNumbers }),
  );
  deleteMemoryDisk('controls');
  assert.equal(corruptMemoryDisk('controls', 1), '');
});

test('a corrupt WAL opens with the repair option, and is reported as damaged until setRepaired() is called', async (t) => {
  const dir = folder(t);
  await filled(dir);
  const log = join(dir, 'log');
  const name =
    readdirSync(log)
      .sort()
      .find((each) => readFileSync(join(log, each)).includes('value-7')) ?? '';
  const damaged = readFileSync(join(log, name));
  const at = damaged.indexOf('value-7');
  damaged[at] = (damaged[at] ?? 0) ^ 1;
  writeFileSync(join(log, name), damaged);
  for (const repair of [true, false]) {
    const held = await Held.open({ dir, repair });
    const [group] = held.storage.recoveredGroups();
    assert.ok(group?.damaged);
    const { description, ...told } = group.damaged;
    assertMentions(description, name);
    assertGolden('description of the damage', maskNumbers(description));
    assert.deepEqual(told, { maybeIndex: 20, maybeTerm: 0, maybeVote: 0, known: true, storeAhead: repair });
    assert.deepEqual([group.lastIndex, group.compactedIndex, group.appliedIndex], [20, 20, 20]);
    if (!repair) held.storage.setRepaired(GROUP);
    await held.close();
  }
  const aside = readdirSync(log).find((each) => each.startsWith(name.slice(0, 16)) && each.endsWith('.damaged'));
  assert.deepEqual(readFileSync(join(log, aside ?? '')), damaged, 'the corrupt segment must be kept for inspection');
  const held = await Held.open({ dir });
  assert.equal(held.storage.recoveredGroups()[0]?.damaged, undefined);
  await held.write(puts({ more: 'value' }));
  await held.close();
});
