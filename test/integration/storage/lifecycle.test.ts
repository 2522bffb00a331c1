// Tests opening and closing the storage engine. A data directory can be open only once at a time, and no kind of
// process exit may hang or crash.
//
// A directory's identity consists of its node id, its own random `directoryId`, and the `bootstrapId` of its cluster.
// Omitting the `bootstrapId` option accepts the stored one, or generates one for a new directory.
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { MiB } from '../../../ts/base/limits.js';
import { openStorage, type Storage } from '../../../ts/storage/index.js';
import { goldenFile } from '../../support/golden.js';
import { goldenErrors, maskNumbers } from '../../support/messages.js';
import { makeTempDir, putBatch, SMALL_STORAGE_OPTIONS, StorageDriver } from '../../support/storage.js';
import { errorWithCode } from './error-matcher.js';

/**
 * Returns a validator that checks an error's code, and compares its message with the named section of lifecycle.golden.
 */
const goldenError = goldenErrors(goldenFile(import.meta.url));

const CHILD = fileURLToPath(new URL('./child.js', import.meta.url));

const open = (dir: string, nodeId = 1, bootstrapId?: string): Promise<Storage> =>
  openStorage({ dir, nodeId, bootstrapId, ...SMALL_STORAGE_OPTIONS, onProgress: () => undefined });

/**
 * Runs child.js, which opens the storage engine and then exits as `scenario` says. Returns its exit code, signal and
 * output.
 */
async function runChild(dir: string, scenario: string): Promise<[number | null, string | null, string]> {
  const child = spawn(process.execPath, [CHILD, dir, scenario], { stdio: ['ignore', 'pipe', 'inherit'] });
  let output = '';
  child.stdout.on('data', (chunk) => {
    output += chunk;
  });
  const [code, signal] = await once(child, 'close');
  return [code, signal, output.trim()];
}

test('storage opens with default options, close() is idempotent, and later calls fail with ERAFT_CLOSED', async (t) => {
  const dir = makeTempDir(t);
  const storage = await openStorage({ dir, nodeId: 1, onProgress: () => undefined });
  assert.deepEqual(
    [storage.identity.uninitialized, storage.identity.nodeId, storage.recoveredGroups().length],
    [true, 1, 0],
  );
  assert.match(storage.identity.bootstrapId, /^[0-9a-f]{32}$/);
  assert.match(storage.identity.directoryId, /^[0-9a-f]{16}$/);
  const { logBytes } = storage.poll();
  assert.ok(logBytes > 0 && logBytes <= 4 * MiB, `an empty WAL takes ${logBytes} bytes`);
  await Promise.all([storage.close(), storage.close()]);
  await storage.close();
  assert.equal(storage.failure()?.code, 'ERAFT_CLOSED');
  assert.equal(storage.failure()?.code, 'ERAFT_CLOSED', 'reading the failure must not clear it');
  // The arguments of these calls do not matter.
  assert.throws(() => storage.stateMachine.appliedIndex(1), errorWithCode('ERAFT_CLOSED'));
  assert.throws(
    () => storage.log.submit(new Uint8Array(0), 0, 0, new Float64Array(0), 0),
    errorWithCode('ERAFT_CLOSED'),
  );
  assert.throws(() => storage.stats(), errorWithCode('ERAFT_CLOSED'));
});

test('a second open in the same process fails, and exactly one of several concurrent opens succeeds', async (t) => {
  const dir = makeTempDir(t);
  const first = await open(dir);
  await assert.rejects(
    open(dir),
    goldenError('locked by this process', 'ERAFT_DATA_LOCKED', { mentions: [process.pid], mask: maskNumbers }),
  );
  await first.close();
  const outcomes = await Promise.allSettled([open(dir), open(dir), open(dir)]);
  const opened = outcomes.filter((outcome) => outcome.status === 'fulfilled');
  assert.equal(opened.length, 1);
  for (const outcome of outcomes)
    if (outcome.status === 'rejected') assert.ok(errorWithCode('ERAFT_DATA_LOCKED')(outcome.reason));
  await opened[0]?.value.close();
  await (await open(dir)).close();
});

test('a directory that another process has open is locked until that process closes it', async (t) => {
  const dir = makeTempDir(t);
  const child = spawn(process.execPath, [CHILD, dir, 'hold'], { stdio: ['pipe', 'pipe', 'inherit'] });
  killAfterTest(t, child);
  await once(child.stdout, 'data');
  await assert.rejects(
    open(dir),
    goldenError('locked by another process', 'ERAFT_DATA_LOCKED', { mentions: [`${child.pid}`], mask: maskNumbers }),
  );
  child.stdin.write('end\n');
  const [code] = await once(child, 'exit');
  assert.equal(code, 0);
  await (await open(dir)).close();
});

test('a directory can be opened after the process that had it open was killed', async (t) => {
  const dir = makeTempDir(t);
  const child = spawn(process.execPath, [CHILD, dir, 'hold'], { stdio: ['pipe', 'pipe', 'inherit'] });
  await once(child.stdout, 'data');
  child.kill('SIGKILL');
  await once(child, 'exit');
  await (await open(dir)).close();
});

test('opening fails for the directory of another node or cluster, and for a regular file', async (t) => {
  const dir = makeTempDir(t);
  const bootstrapId = '00112233445566778899aabbccddeeff';
  await (await open(dir, 1, bootstrapId)).close();
  await assert.rejects(open(dir, 2, bootstrapId), goldenError('directory of another replica', 'ERAFT_DATA_MISMATCH'));
  await assert.rejects(
    open(dir, 1, `f${bootstrapId.slice(1)}`),
    goldenError('directory of another cluster', 'ERAFT_DATA_MISMATCH'),
  );
  const withoutBootstrapId = await open(dir);
  assert.equal(withoutBootstrapId.identity.bootstrapId, bootstrapId);
  await withoutBootstrapId.close();
  writeFileSync(join(dir, 'a file'), '');
  await assert.rejects(open(join(dir, 'a file')), errorWithCode('ERAFT_IO', /Cause: .* Next step: /));
});

test('invalid options are rejected with the reason', async (t) => {
  const dir = makeTempDir(t);
  const options = { dir, nodeId: 1, ...SMALL_STORAGE_OPTIONS, onProgress: () => undefined };
  // A bootstrap id has 32 hex digits, and a WAL segment's size is a multiple of 4096.
  await assert.rejects(openStorage({ ...options, bootstrapId: 'abc' }), errorWithCode('ERAFT_CONFIG', /\b32\b/));
  await assert.rejects(openStorage({ ...options, segmentBytes: 5000 }), errorWithCode('ERAFT_CONFIG', /4096/));
  await assert.rejects(openStorage({ ...options, entropy: 'x' }), errorWithCode('ERAFT_CONFIG', /entropy/));
  await assert.rejects(openStorage({ ...options, tailBytes: -1 }), errorWithCode('ERAFT_CONFIG', /tailBytes/));
});

// The scenarios of child.ts. It prints `open` just before it exits, the exit code of its worker thread (7), or whether
// it found the entries of a terminated worker after reopening.
for (const [scenario, expectedOutput] of [
  ['exit', 'open'],
  ['exit-opening', 'open'],
  ['exit-closing', 'open'],
  ['idle', 'open'],
  ['worker-exit', 'worker 7'],
  ['worker-terminated', 'reopened true'],
  ['exit-with-worker', 'open'],
] as const) {
  test(`a process exits cleanly while its storage engine is busy: ${scenario}`, async (t) => {
    const dir = makeTempDir(t);
    assert.deepEqual(await runChild(dir, scenario), [0, null, expectedOutput]);
    // `worker-exit` uses only subdirectories of `dir`, and `exit-opening` writes no entries.
    if (scenario === 'worker-exit') return;
    if (scenario === 'exit-opening') return await (await open(dir)).close();
    const driver = await StorageDriver.open({ dir });
    assert.ok(driver.lastIndex > 0, 'durable entries must survive the exit');
    await driver.writeAndApply(putBatch({ after: '1' }));
    await driver.close();
  });
}

/** Kills `child` after the test, so that a failed test does not leak the process. */
function killAfterTest(t: TestContext, child: ChildProcess): void {
  t.after(() => void child.kill('SIGKILL'));
}
