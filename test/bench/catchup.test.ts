// Runs bench:catchup end to end with little data. That benchmark measures how long a node that has fallen behind takes
// to catch up.
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import type { CatchUpResult } from '../../bench/catchup/catchup.js';
import { main } from '../../bench/catchup/main.js';

test('with a node that is 4 MiB behind, the benchmark reports the times to catch up from the log and to restart', async () => {
  const tempDir = mkdtempSync(join(tmpdir(), 'eraft-catchup-'));
  const file = join(tempDir, 'figures.json');
  try {
    const args = ['--only', 'log', '--megabytes', '4', '--rate', '200', '--seconds', '1'];
    assert.equal(await main([...args, '--json', file]), 0);
    const { rows } = JSON.parse(readFileSync(file, 'utf8')) as { rows: CatchUpResult[] };
    const [row] = rows;
    assert.equal(rows.length, 1);
    assert.deepEqual([row?.method, row?.megabytes, row?.errors], ['log', 4, 0]);
    assert.ok((row?.seconds ?? 0) > 0 && (row?.p99BeforeMs ?? 0) > 0);
    assert.ok((row?.p99DuringMs ?? -1) >= 0, 'may be 0 if the node catches up before a write is measured');
    assert.ok((row?.restartSeconds ?? 0) > 0 && (row?.restartLogBytes ?? 0) >= 4 * 1024 * 1024);
  } finally {
    rmSync(tempDir, { recursive: true, force: true });
  }
});

test('an unknown catch-up method is a usage error', async () => {
  assert.equal(await main(['--only', 'hearsay']), 2);
});
