// A child process of disk-full.test.ts. It fills a small disk through a store, frees space, and writes again.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, readdirSync, statfsSync, statSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { EraftError } from '../../../ts/base/errors.js';
import { Store } from '../../../ts/embed/store.js';

const VALUE_BYTES = 50_000;
/** The size limit of a WAL segment on a disk of 200 MiB, whose reserve is 50 MiB. */
const SEGMENT_BYTES_MAX = 4 * 1024 * 1024;
const [disk = '', scenario = ''] = process.argv.slice(2);
const dir = join(disk, 'store');
const { ERAFT_DISK_FAULTS } = process.env;
/** Creating this file activates a fault of test/support/disk-faults.c. */
const faultFlag = (name: string): string => `${ERAFT_DISK_FAULTS}.${name}`;
// With the fault `hidden`, the disk reports plenty of free space, and fails writes with EDQUOT when it is full.
if (scenario.endsWith('quota')) writeFileSync(faultFlag('hidden'), '');
let store = await Store.open({ dir });

/** Scattered keys make each compaction overlap the whole store. */
const keyOf = (n: number): string => createHash('sha1').update(`${n}`).digest('hex');
const range = (length: number): number[] => Array.from({ length }, (_, n) => n);

async function tryWrite(n: number): Promise<boolean> {
  const value = randomBytes(VALUE_BYTES);
  try {
    await (scenario === 'collection' ? store.redis('HSET', 'hash', keyOf(n), value) : store.put(keyOf(n), value));
    return true;
  } catch (error) {
    if (EraftError.is(error) && error.code === 'ERAFT_DISK_FULL') return false;
    throw error;
  }
}

function freeBytes(): number {
  const { bavail, bsize } = statfsSync(disk);
  return bavail * bsize;
}

/** Also checks that the restart has allocated no segment that takes the space of a compaction. */
async function deleteAndRestart(): Promise<void> {
  await deleteHalf();
  await store.close();
  const log = join(dir, 'log');
  const segments = () => readdirSync(log).filter((name) => name.endsWith('.log'));
  const older = segments();
  store = await Store.open({ dir });
  for (const name of segments().filter((each) => !older.includes(each))) {
    const bytes = statSync(join(log, name), { throwIfNoEntry: false })?.size ?? 0;
    assert.ok(bytes <= SEGMENT_BYTES_MAX, `${name} has ${bytes} bytes`);
  }
}

let count = 0;
while ((await Promise.all(range(16).map(() => tryWrite(count++)))).every(Boolean));
const deleteHalf = () => Promise.all(range(count / 2).map((n) => store.delete(keyOf(2 * n))));
/** What each scenario does once the disk is full. Each one ends with enough space for more writes. */
const REMEDIES: Record<string, () => Promise<unknown>> = {
  quota: deleteHalf,
  'raised quota': async () => execFileSync('mount', ['--options-source=disable', '-o', 'remount,size=400m', disk]),
  async 'refused writes'() {
    // The keys of refused writes still pass through the log, and add up to more than the reserve.
    for (let refused = 0; refused < 60_000;) {
      const writes = range(1_000).map(() => store.put(randomBytes(500).toString('hex'), ''));
      refused += (await Promise.allSettled(writes)).filter(({ status }) => status === 'rejected').length;
      await store.delete('absent');
    }
    await deleteHalf();
  },
  async 'failed compaction'() {
    writeFileSync(faultFlag('compaction'), '');
    await deleteHalf();
    while (existsSync(faultFlag('compaction'))) await setTimeout(50);
  },
  collection: () => store.redis('DEL', 'hash'),
  restart: deleteAndRestart,
  'restart with a long log': deleteAndRestart,
  'restart with a long log and a quota': deleteAndRestart,
  async 'other file'() {
    // The store releases its reserve file to a flush, and the filler must not take that space too.
    await writeFile(join(disk, 'filler'), Buffer.alloc(freeBytes())).catch(({ code }) => assert.equal(code, 'ENOSPC'));
    await store.deleteRange({ gte: '0' });
  },
};
// Without this call, the log keeps the entries that have filled the disk.
if (!scenario.includes('long log')) assert.equal((await store.compact())[0]?.state, 'started');
await (REMEDIES[scenario] ?? assert.fail(scenario))();
for (const n of range(count / 4)) while (!(await tryWrite(count + n))) await setTimeout(50);
await store.close();
process.stdout.write('ok\n');
