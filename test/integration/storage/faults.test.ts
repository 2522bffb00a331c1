// Tests corrupt files, I/O errors and power loss. The storage engine must either recover or report an error, and never
// return wrong data.
//
// The tests in stepped mode use a named in-memory disk that can inject faults.
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { deleteMemoryDisk, type Storage, type StorageOptions } from '../../../ts/storage/index.js';
import { goldenFile } from '../../support/golden.js';
import { corruptMemoryDisk, setMemoryDiskCapacity } from '../../support/memory-disks.js';
import { assertMentions, goldenErrors, maskNumbers } from '../../support/messages.js';
import { GROUP, makeTempDir, putBatch, StorageDriver } from '../../support/storage.js';
import { errorWithCode } from './error-matcher.js';

const assertGolden = goldenFile(import.meta.url);
const goldenError = goldenErrors(assertGolden);

const inMemoryOptions = (
  memoryDisk: string,
  seed: number,
): Pick<StorageOptions, 'dir' | 'mode' | 'memoryDisk' | 'entropy' | 'segmentBytes'> => ({
  dir: '/data',
  mode: 'stepped',
  memoryDisk,
  // The engine's source of randomness: 32 bytes in hexadecimal.
  entropy: (seed + 1).toString(16).padStart(16, '0').repeat(4),
  segmentBytes: 64 * 1024,
});

function runUntilIdle(storage: Storage): void {
  while (storage.step());
}

async function writeTwentyEntries(dir: string): Promise<void> {
  const driver = await StorageDriver.open({ dir });
  driver.storage.markInitialized();
  for (let n = 0; n < 20; n++) await driver.writeAndApply(putBatch({ [`key-${n}`]: `value-${n}` }));
  await driver.close();
}

test('a bit flip in acknowledged entries fails the open and leaves the file unchanged', async (t) => {
  const dir = makeTempDir(t);
  await writeTwentyEntries(dir);
  const logDir = join(dir, 'log');
  const segment = join(
    logDir,
    readdirSync(logDir)
      .sort()
      .find((name) => readFileSync(join(logDir, name)).includes('value-7')) ?? '',
  );
  const before = readFileSync(segment);
  const damaged = Buffer.from(before);
  const offset = damaged.indexOf('value-7');
  damaged[offset] = (damaged[offset] ?? 0) ^ 1;
  writeFileSync(segment, damaged);
  await assert.rejects(
    StorageDriver.open({ dir }),
    goldenError('damaged log', 'ERAFT_LOG_LOST', { mask: maskNumbers }),
  );
  assert.deepEqual(readFileSync(segment), damaged, 'a failed open must not modify the segment');
  writeFileSync(segment, before);
  const driver = await StorageDriver.open({ dir });
  // The undamaged file opens again. The cached read may miss, but must not return a wrong value.
  assert.equal(driver.lastIndex, 20);
  assert.equal(driver.getCached('key-7') ?? 'value-7', 'value-7');
  await driver.close();
});

test('a corrupt RocksDB manifest fails the open with ERAFT_DATA_DAMAGED', async (t) => {
  const dir = makeTempDir(t);
  await writeTwentyEntries(dir);
  const storeDir = join(dir, 'store');
  const manifest = readdirSync(storeDir).find((name) => name.startsWith('MANIFEST')) ?? '';
  writeFileSync(join(storeDir, manifest), 'no manifest');
  await assert.rejects(
    StorageDriver.open({ dir }),
    goldenError('damaged store', 'ERAFT_DATA_DAMAGED', { mask: maskNumbers }),
  );
});

test('a missing WAL next to a non-empty store fails the open with ERAFT_LOG_LOST', async (t) => {
  const dir = makeTempDir(t);
  await writeTwentyEntries(dir);
  rmSync(join(dir, 'log'), { recursive: true });
  await assert.rejects(
    StorageDriver.open({ dir }),
    goldenError('missing log', 'ERAFT_LOG_LOST', { mask: maskNumbers }),
  );
});

test('after a power loss, every entry that was reported as durable is recovered', async () => {
  for (let seed = 0; seed < 20; seed++) {
    const name = `power-${seed}`;
    const driver = await StorageDriver.open(inMemoryOptions(name, seed));
    // The seed is also the number of entries to write.
    let durableIndex = 0;
    for (let n = 0; n < seed; n++) {
      driver.submit(putBatch({ [`key-${n}`]: `value-${n}` }));
      if (n % 3 === 0) driver.storage.step();
      // Each entry is one submission, so the WAL sequence number equals the index.
      durableIndex = driver.storage.poll().durableSeq;
    }
    driver.storage.crash(seed);
    assert.equal(driver.storage.failure()?.code, 'ERAFT_CLOSED');
    const reopened = await StorageDriver.open(inMemoryOptions(name, seed + 100));
    assert.ok(
      reopened.lastIndex >= durableIndex && reopened.lastIndex <= seed,
      `${durableIndex} <= ${reopened.lastIndex} <= ${seed}, seed ${seed}`,
    );
    reopened.storage.stateMachine.apply(GROUP, reopened.lastIndex, /* wantResults */ false, /* isUrgent */ true);
    runUntilIdle(reopened.storage);
    for (let n = 0; n < reopened.lastIndex; n++)
      assert.equal(reopened.getCached(`key-${n}`), `value-${n}`, `seed ${seed}`);
    await reopened.close();
    deleteMemoryDisk(name);
  }
});

test('a frame that is torn by a power loss before its fsync is dropped, not reported as corruption', async () => {
  const lastIndexes = new Set<number>();
  for (let seed = 0; seed < 20; seed++) {
    const name = `torn-${seed}`;
    const driver = await StorageDriver.open(inMemoryOptions(name, seed));
    driver.submit(putBatch({ synced: '1' }));
    runUntilIdle(driver.storage);
    // Spans several sectors, any subset of which may reach the disk.
    driver.submit(putBatch({ torn: 'x'.repeat(2_000) }));
    driver.storage.failOperation(2, 'power-loss'); // Operation 1 is the write, and operation 2 is the fsync.
    runUntilIdle(driver.storage);
    assert.equal(driver.storage.poll().durableSeq, 1);
    driver.storage.crash(seed);
    const reopened = await StorageDriver.open(inMemoryOptions(name, seed + 100));
    lastIndexes.add(reopened.lastIndex);
    await reopened.close();
    deleteMemoryDisk(name);
  }
  // The synced entry always survives, and at least one seed loses the torn one.
  assert.equal(Math.min(...lastIndexes), 1);
});

test('a failed WAL write fails the storage engine with its cause, and is never retried', async () => {
  const driver = await StorageDriver.open(inMemoryOptions('failing', 1));
  driver.submit(putBatch({ a: '1' }));
  runUntilIdle(driver.storage);
  driver.submit(putBatch({ a: '2' }));
  driver.storage.failOperation(1, 'error');
  runUntilIdle(driver.storage);
  assert.equal(driver.storage.failure()?.code, 'ERAFT_FAILED');
  assert.equal(driver.storage.poll().durableSeq, 1);
  goldenError('log write fails', 'ERAFT_FAILED', { mask: maskNumbers })(driver.storage.failure());
  assert.throws(() => driver.submit(putBatch({ a: '3' })), errorWithCode('ERAFT_FAILED'));
  assert.throws(
    () => driver.storage.stateMachine.apply(GROUP, 1, /* wantResults */ true, /* isUrgent */ true),
    errorWithCode('ERAFT_FAILED'),
  );
  driver.storage.crash(1);
  const reopened = await StorageDriver.open(inMemoryOptions('failing', 2));
  assert.ok(reopened.lastIndex >= 1);
  await reopened.close();
  deleteMemoryDisk('failing');
});

/** Syncs some entries, and fails the sync of one more. Some of its sectors may then exist only in the page cache. */
async function openWithFailedSync(name: string, syncedCount = 1): Promise<StorageDriver> {
  const driver = await StorageDriver.open(inMemoryOptions(name, 1));
  for (let n = 0; n < syncedCount; n++) {
    driver.submit(putBatch({ synced: '1' }));
    runUntilIdle(driver.storage);
  }
  driver.submit(putBatch({ unsynced: 'x'.repeat(10_000) }));
  driver.storage.failOperation(2, 'error'); // Operation 1 is the write, and operation 2 is the fsync.
  runUntilIdle(driver.storage);
  return driver;
}

test('a failed WAL sync fails the storage engine, although a second sync would succeed', async () => {
  const { storage } = await openWithFailedSync('failed-sync');
  assert.equal(storage.poll().durableSeq, 1);
  assert.equal(storage.failure()?.code, 'ERAFT_FAILED');
  storage.crash(1);
  deleteMemoryDisk('failed-sync');
});

test('an entry that a restart recovers from the page cache after a failed sync survives a power loss', async () => {
  const name = 'page-cache';
  // The number of earlier operations decides which sectors the failed sync loses.
  for (let syncedCount = 1; syncedCount <= 10; syncedCount++) {
    await (await openWithFailedSync(name, syncedCount)).close();
    for (const seed of [2, 3]) {
      const reopened = await StorageDriver.open(inMemoryOptions(name, seed));
      assert.equal(reopened.lastIndex, syncedCount + 1);
      reopened.storage.crash(seed);
    }
    deleteMemoryDisk(name);
  }
});

/** Runs a simulated workload with three crashes, and returns the observable state after each step. */
async function runAndTrace(seed: number): Promise<string> {
  const name = `trace-${seed}`;
  const lines: string[] = [];
  for (let restarts = 0; restarts < 3; restarts++) {
    const driver = await StorageDriver.open(inMemoryOptions(name, seed));
    lines.push(JSON.stringify([driver.storage.identity, driver.storage.recoveredGroups()]));
    for (let n = 0; n < 30; n++) {
      driver.submit(putBatch({ [`key-${(n * seed) % 7}`]: `${restarts}-${n}` }));
      if ((n * seed) % 3 === 0) lines.push(`step ${driver.storage.step()}`);
      if (n % 5 === 0)
        driver.storage.stateMachine.apply(
          GROUP,
          driver.storage.poll().durableSeq,
          /* wantResults */ true,
          /* isUrgent */ true,
        );
      if (n % 11 === 0) driver.storage.stateMachine.flush();
      lines.push(
        JSON.stringify([
          driver.storage.poll(),
          driver.storage.stateMachine.appliedIndex(GROUP),
          driver.takeResults().length,
        ]),
      );
      if (driver.storage.poll().hasFailed) break;
      if (n === 20 && restarts === 1) driver.storage.failOperation(2, 'power-loss');
    }
    driver.storage.crash(seed + restarts);
  }
  deleteMemoryDisk(name);
  return lines.join('\n');
}

test('the same seed gives the same trace', async () => {
  for (const seed of [1, 5, 8]) assert.equal(await runAndTrace(seed), await runAndTrace(seed), `seed ${seed}`);
  assert.ok((await runAndTrace(1)) !== (await runAndTrace(5)), 'different seeds must give different traces');
});

test('the in-memory disk supports a capacity limit, bit rot, durable-state queries and digests', async () => {
  const driver = await StorageDriver.open(inMemoryOptions('controls', 1));
  const { storage } = driver;
  for (let n = 0; n < 5; n++) driver.submit(putBatch({ [`key-${n}`]: 'value' }));
  assert.deepEqual(storage.durableLog(GROUP), { term: 0, vote: 0, commit: 0, first: 1, last: 0, lastTerm: 0 });
  runUntilIdle(storage);
  assert.equal(storage.durableLog(GROUP).last, 5);
  storage.stateMachine.apply(GROUP, 4, /* wantResults */ false, /* isUrgent */ true);
  const before = storage.digest(GROUP) ?? assert.fail();
  assert.equal(before.applied, 4);
  assert.match(before.digest, /^[0-9a-f]{24}$/);
  storage.stateMachine.apply(GROUP, 5, /* wantResults */ false, /* isUrgent */ true);
  assert.notEqual((storage.digest(GROUP) ?? assert.fail()).digest, before.digest);

  setMemoryDiskCapacity('controls', 0);
  storage.stateMachine.flush();
  runUntilIdle(storage);
  assert.equal(storage.poll().diskFull, true);
  setMemoryDiskCapacity('controls', undefined);
  storage.stateMachine.flush();
  runUntilIdle(storage);
  assert.equal(storage.stateMachine.flushedIndex(GROUP), 5);

  assert.throws(
    () => corruptMemoryDisk('controls', /* seed */ 1),
    goldenError('bit rot on an open disk', 'ERAFT_DATA_LOCKED'),
  );
  await driver.close();
  assert.match(corruptMemoryDisk('controls', /* seed */ 1) ?? '', /\/data\/log\/0000000000000001\.log/);
  await assert.rejects(
    StorageDriver.open(inMemoryOptions('controls', 2)),
    goldenError('damaged log in memory', 'ERAFT_LOG_LOST', { mask: maskNumbers }),
  );
  deleteMemoryDisk('controls');
  assert.equal(corruptMemoryDisk('controls', /* seed */ 1), undefined);
});

test('a corrupt WAL opens only with the salvageLog option, even after it was salvaged', async (t) => {
  const dir = makeTempDir(t);
  await writeTwentyEntries(dir);
  const logDir = join(dir, 'log');
  const name =
    readdirSync(logDir)
      .sort()
      .find((fileName) => readFileSync(join(logDir, fileName)).includes('value-7')) ?? '';
  const damaged = readFileSync(join(logDir, name));
  const offset = damaged.indexOf('value-7');
  damaged[offset] = (damaged[offset] ?? 0) ^ 1;
  writeFileSync(join(logDir, name), damaged);
  for (let round = 0; round < 2; round++) {
    const driver = await StorageDriver.open({ dir, salvageLog: true });
    const [group] = driver.storage.recoveredGroups();
    assert.ok(group?.damaged);
    assertMentions(group.damaged.description, name);
    assertGolden('description of the damage', maskNumbers(group.damaged.description));
    assert.deepEqual([group.lastIndex, group.compactedIndex, group.appliedIndex], [20, 20, 20]);
    await driver.close();
    await assert.rejects(StorageDriver.open({ dir }), errorWithCode('ERAFT_LOG_LOST'));
  }
  const keptFile = readdirSync(logDir).find(
    (fileName) => fileName.startsWith(name.slice(0, 16)) && fileName.endsWith('.damaged'),
  );
  assert.deepEqual(
    readFileSync(join(logDir, keptFile ?? '')),
    damaged,
    'the corrupt segment must be kept for inspection',
  );
});

test('the disk is no longer reported as full after a replica removal has waited for space', async () => {
  const driver = await StorageDriver.open(inMemoryOptions('removal', 1));
  const { storage } = driver;
  setMemoryDiskCapacity('removal', 0);
  storage.removeReplica(GROUP, /* replicaId */ 1, /* tag */ 1);
  runUntilIdle(storage);
  assert.equal(storage.poll().diskFull, true);

  setMemoryDiskCapacity('removal', undefined);
  storage.setNow(1_000);
  runUntilIdle(storage);
  assert.equal(driver.takeResponses()[0]?.status, 0);
  assert.equal(storage.poll().diskFull, false);
  await driver.close();
  deleteMemoryDisk('removal');
});
