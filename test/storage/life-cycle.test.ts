// Tests opening and closing the storage engine. A data directory can be open only once at a time, and no kind of
// process exit may hang or crash.
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { MiB } from '../../ts/base/limits.js';
import { openStorage, type Storage } from '../../ts/storage/index.js';
import { goldenFile } from '../support/golden.js';
import { goldenErrors, maskNumbers } from '../support/messages.js';
import { folder, Held, puts, SMALL } from '../support/storage.js';
import { refused } from './refused.js';

const goldenError = goldenErrors(goldenFile(import.meta.url));

const CHILD = fileURLToPath(new URL('./child.js', import.meta.url));

const open = (dir: string, replica = 1, founders = ''): Promise<Storage> =>
  openStorage({ dir, nodeId: replica, bootstrapId: founders, ...SMALL, onProgress: () => undefined });

/** Runs child.js until it exits. Returns its exit code, signal and output. */
async function run(dir: string, how: string): Promise<[number | null, string | null, string]> {
  const child = spawn(process.execPath, [CHILD, dir, how], { stdio: ['ignore', 'pipe', 'inherit'] });
  let output = '';
  child.stdout.on('data', (chunk) => {
    output += chunk;
  });
  const [code, signal] = await once(child, 'close');
  return [code, signal, output.trim()];
}

test('storage opens with default options, close() is idempotent, and later calls fail with ERAFT_CLOSED', async (t) => {
  const dir = folder(t);
  const storage = await openStorage({ dir, nodeId: 1, bootstrapId: '', onProgress: () => undefined });
  assert.deepEqual([storage.identity.blank, storage.identity.replica, storage.recoveredGroups().length], [true, 1, 0]);
  assert.match(storage.identity.founders, /^[0-9a-f]{32}$/);
  assert.match(storage.identity.uid, /^[0-9a-f]{16}$/);
  const { logBytes } = storage.poll();
  assert.ok(logBytes > 0 && logBytes <= 4 * MiB, `an empty WAL takes ${logBytes} bytes`);
  await Promise.all([storage.close(), storage.close()]);
  await storage.close();
  assert.equal(storage.poll().failureCode, 12);
  assert.equal(storage.failure()?.code, 'ERAFT_CLOSED');
  assert.throws(() => storage.stateMachine.appliedIndex(1), refused('ERAFT_CLOSED'));
  assert.throws(() => storage.log.submit(new Uint8Array(0), 0, 0, new Float64Array(0), 0), refused('ERAFT_CLOSED'));
  assert.throws(() => storage.stats(), refused('ERAFT_CLOSED'));
});

test('a second open in the same process fails, and exactly one of several concurrent opens succeeds', async (t) => {
  const dir = folder(t);
  const first = await open(dir);
  await assert.rejects(
    open(dir),
    goldenError('locked by this process', 'ERAFT_DATA_LOCKED', { mentions: [process.pid], mask: maskNumbers }),
  );
  await first.close();
  const outcomes = await Promise.allSettled([open(dir), open(dir), open(dir)]);
  const opened = outcomes.filter((each) => each.status === 'fulfilled');
  assert.equal(opened.length, 1);
  for (const each of outcomes) if (each.status === 'rejected') assert.ok(refused('ERAFT_DATA_LOCKED')(each.reason));
  await opened[0]?.value.close();
  await (await open(dir)).close();
});

test('a directory that another process has open is locked until that process closes it', async (t) => {
  const dir = folder(t);
  const child = spawn(process.execPath, [CHILD, dir, 'hold'], { stdio: ['pipe', 'pipe', 'inherit'] });
  ended(t, child);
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
  const dir = folder(t);
  const child = spawn(process.execPath, [CHILD, dir, 'hold'], { stdio: ['pipe', 'pipe', 'inherit'] });
  await once(child.stdout, 'data');
  child.kill('SIGKILL');
  await once(child, 'exit');
  await (await open(dir)).close();
});

test('opening fails for the directory of another node or cluster, and for a regular file', async (t) => {
  const dir = folder(t);
  const founders = '00112233445566778899aabbccddeeff';
  await (await open(dir, 1, founders)).close();
  await assert.rejects(open(dir, 2, founders), goldenError('directory of another replica', 'ERAFT_DATA_MISMATCH'));
  await assert.rejects(
    open(dir, 1, `f${founders.slice(1)}`),
    goldenError('directory of another cluster', 'ERAFT_DATA_MISMATCH'),
  );
  const alone = await open(dir);
  assert.equal(alone.identity.founders, founders);
  await alone.close();
  writeFileSync(join(dir, 'a file'), '');
  await assert.rejects(open(join(dir, 'a file')), refused('ERAFT_IO', /why: {2}.*\n {2}do: /));
});

test('invalid options are rejected with the reason', async (t) => {
  const dir = folder(t);
  const wrong = { dir, nodeId: 1, bootstrapId: '', ...SMALL, onProgress: () => undefined };
  await assert.rejects(openStorage({ ...wrong, bootstrapId: 'abc' }), refused('ERAFT_CONFIG', /\b32\b/));
  await assert.rejects(openStorage({ ...wrong, segmentBytes: 5000 }), refused('ERAFT_CONFIG', /4096/));
  await assert.rejects(openStorage({ ...wrong, entropy: 'x' }), refused('ERAFT_CONFIG', /entropy/));
  await assert.rejects(openStorage({ ...wrong, tailBytes: -1 }), refused('ERAFT_BAD_REQUEST', /tailBytes/));
});

for (const [how, said] of [
  ['exit', 'open'],
  ['exit-opening', 'open'],
  ['exit-closing', 'open'],
  ['idle', 'open'],
  ['worker-exit', 'worker 7'],
  ['worker-terminated', 'reopened true'],
  ['exit-with-worker', 'open'],
] as const) {
  test(`a process exits cleanly while its storage engine is busy: ${how}`, async (t) => {
    const dir = folder(t);
    assert.deepEqual(await run(dir, how), [0, null, said]);
    if (how === 'worker-exit') return;
    if (how === 'exit-opening') return await (await open(dir)).close();
    const held = await Held.open({ dir });
    assert.ok(held.index > 0, 'durable entries must survive the exit');
    await held.write(puts({ after: '1' }));
    await held.close();
  });
}

/** Kills `child` after the test, so that a failed test does not leak the process. */
function ended(t: TestContext, child: ChildProcess): void {
  t.after(() => void child.kill('SIGKILL'));
}
