// What a newcomer is told when a command fails: the next step must be one that helps.
import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { guardedTest, ROOT_TOKEN, tokenOf } from '../support/access-control.js';
import { eraft } from '../support/cli.js';
import { withFolder } from '../support/directories.js';
import { buildFaults } from '../support/process-cluster.js';

const PATIENT = { ERAFT_TIMEOUT_MS: '30000' };

test('nothing runs: start it, or correct the endpoints', async () => {
  const { code, stderr } = await eraft(['get', '--timeout', '200', '--endpoints', '127.0.0.1:1', 'a']);
  assert.equal(code, 1);
  assert.match(stderr, /^eraft: no replica was reached.*\n {2}do: .*eraft serve.*--endpoints.*\n {2}code: ERAFT_UNAV/);
});

guardedTest('a scan or watch beyond the rights of its user: choose fewer keys', async ({ store, address }) => {
  const env = { ...PATIENT, ERAFT_ENDPOINTS: address, ERAFT_TOKEN: await tokenOf(store, 'app', { read: ['a/'] }) };
  const said = async (line: string): Promise<string> => (await eraft(line.split(' '), { env })).stderr;
  for (const command of ['scan', 'watch']) {
    assert.match(await said(command), /may not read all keys\n.*--prefix.*eraft user whoami.*ERAFT_FORBIDDEN/s);
    assert.match(await said(`${command} --prefix a`), /may not read all keys of this range\n/);
  }
  assert.match(await said('watch b'), /app may not read the key "b"/);
  assert.equal(await said('scan --prefix a/'), '');
});

guardedTest('a restore onto a full disk: make room, and restore again', ({ address }) =>
  withFolder(async (folder) => {
    const [file, faults] = [join(folder, 'backup'), join(folder, 'faults')];
    await eraft(['backup', file], { env: { ...PATIENT, ERAFT_ENDPOINTS: address, ERAFT_TOKEN: ROOT_TOKEN } });
    buildFaults(`${faults}.so`);
    const env = { LD_PRELOAD: `${faults}.so`, ERAFT_DISK_FAULTS: faults };
    const restore = () => eraft(['restore', file, '--data-dir', join(folder, 'new')], { env });
    writeFileSync(`${faults}.full`, '');
    const { stderr } = await restore();
    assert.match(stderr, /^eraft: cannot restore into .*new\n {2}why: .*the disk is full/);
    assert.match(stderr, /run eraft restore again\n.*the folder may hold an unfinished restore\n$/);
    rmSync(`${faults}.full`);
    assert.equal((await restore()).code, 0);
  }),
);
