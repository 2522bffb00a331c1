// Tests that a failed command suggests a next step that solves the problem.
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { guardedTest, ROOT_TOKEN, tokenOf } from '../support/access-control.js';
import { eraft } from '../support/cli.js';
import { withFolder } from '../support/directories.js';
import { goldenFile } from '../support/golden.js';
import { assertMentions } from '../support/messages.js';
import { buildFaults } from '../support/process-cluster.js';

const assertGolden = goldenFile(import.meta.url);
const PATIENT = { ERAFT_TIMEOUT_MS: '30000' };

test('when no node is reachable, the error suggests eraft serve and --endpoints', async () => {
  const { code, stderr } = await eraft(['get', '--timeout', '200', '--endpoints', '127.0.0.1:1', 'a']);
  assert.equal(code, 1);
  assertMentions(stderr, 'ERAFT_UNAVAILABLE', 'eraft serve', '--endpoints');
});

guardedTest('a forbidden scan or watch suggests a narrower prefix', async ({ store, address }) => {
  const env = { ...PATIENT, ERAFT_ENDPOINTS: address, ERAFT_TOKEN: await tokenOf(store, 'app', { read: ['a/'] }) };
  const said = async (line: string): Promise<string> => (await eraft(line.split(' '), { env })).stderr;
  for (const command of ['scan', 'watch']) {
    const stderr = await said(command);
    assertMentions(stderr, 'ERAFT_FORBIDDEN', '--prefix', 'eraft user whoami');
    assertGolden('forbidden: all keys', stderr);
    assertGolden('forbidden: a prefix', await said(`${command} --prefix a`));
  }
  const oneKey = await said('watch b');
  assertMentions(oneKey, 'ERAFT_FORBIDDEN', 'app', '"b"');
  assertGolden('forbidden: one key', oneKey);
  assert.equal(await said('scan --prefix a/'), '');
});

guardedTest('a restore onto a full disk suggests a retry, which succeeds once there is space', ({ address }) =>
  withFolder(async (folder) => {
    const [file, faults] = [join(folder, 'backup'), join(folder, 'faults')];
    await eraft(['backup', file], { env: { ...PATIENT, ERAFT_ENDPOINTS: address, ERAFT_TOKEN: ROOT_TOKEN } });
    buildFaults(`${faults}.so`);
    const env = { LD_PRELOAD: `${faults}.so`, ERAFT_DISK_FAULTS: faults };
    const restore = () => eraft(['restore', file, '--data-dir', join(folder, 'new')], { env });
    writeFileSync(`${faults}.full`, '');
    const { stderr } = await restore();
    assertMentions(stderr, join(folder, 'new'), 'eraft restore');
    assertGolden('restore onto a full disk', stderr.replace(/IO error: .*/, '<RocksDB error>'));
    rmSync(`${faults}.full`);
    assert.equal((await restore()).code, 0);
  }),
);
