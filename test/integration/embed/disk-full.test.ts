// Tests a store on a disk that fills. Acknowledged writes stay readable, and writes resume when space is freed.
//
// Needs: Linux, user namespaces, gcc
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { buildFaultLibrary } from '../../support/process-cluster.js';

const faultsDir = mkdtempSync(join(tmpdir(), 'eraft-faults-'));
const faultLibrary = join(faultsDir, 'disk-faults.so');
buildFaultLibrary(faultLibrary);
after(() => rmSync(faultsDir, { recursive: true }));

async function runOnSmallDisk(child: string, scenario = ''): Promise<void> {
  const disk = mkdtempSync(join(tmpdir(), 'eraft-disk-'));
  // The tmpfs is mounted in a private namespace, so it disappears when the process exits.
  const command = 'mount -t tmpfs -o size=200m tmpfs "$1" && exec "$2" --enable-source-maps "$3" "$1" "$4"';
  try {
    const args = [
      '-rm',
      'bash',
      '-c',
      command,
      'bash',
      disk,
      process.execPath,
      fileURLToPath(new URL(child, import.meta.url)),
      scenario,
    ];
    const env = { ...process.env, LD_PRELOAD: faultLibrary, ERAFT_DISK_FAULTS: join(faultsDir, scenario) };
    const { stdout } = await promisify(execFile)('unshare', args, { env, timeout: 100_000 });
    assert.equal(stdout, 'ok\n');
  } finally {
    rmSync(disk, { recursive: true });
  }
}

test('reads succeed while the disk is full, and writes resume after space is freed', () =>
  runOnSmallDisk('./disk-full-child.js'));

for (const scenario of [
  'refused writes',
  'collection',
  'restart',
  'restart with a long log',
  'restart with a long log and a quota',
  'other file',
  'failed compaction',
  'quota',
])
  test(`writes resume after a deletion on a full disk: ${scenario}`, () =>
    runOnSmallDisk('./disk-reserve-child.js', scenario));

test('writes resume after a quota was raised', () => runOnSmallDisk('./disk-reserve-child.js', 'raised quota'));

test('a replicated state machine whose state has filled the disk can shrink it, and accepts commands again', () =>
  runOnSmallDisk('./disk-journal-child.js'));
