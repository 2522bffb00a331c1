// Runs bench:failover end to end with one leader kill, and tests its report. A gap is the time for which writes were
// unavailable after a kill.
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { type FailoverRow, main, render, summarizeGaps } from '../../bench/failover/main.js';

test('when the leader is killed under writes, the benchmark reports how long writes were unavailable', async () => {
  const tempDir = mkdtempSync(join(tmpdir(), 'eraft-failover-'));
  const file = join(tempDir, 'figures.json');
  try {
    const args = ['--eraft-only', '--only', 'kill', '--kills', '1', '--rate', '200'];
    assert.equal(await main([...args, '--json', file]), 0);
    const { rows } = JSON.parse(readFileSync(file, 'utf8')) as { rows: FailoverRow[] };
    assert.deepEqual(
      rows.map(({ trial, eraft, etcd }) => [trial, eraft.gaps.length, eraft.errors, etcd]),
      [['kill', 1, 0, undefined]],
    );
    assert.ok((rows[0]?.eraft.worstMs ?? 0) > 0);
  } finally {
    rmSync(tempDir, { recursive: true, force: true });
  }
});

test('the report shows the median and worst gap, the total errors and the ratios to etcd', () => {
  const gap = (ms: number, errors = 0) => ({ ms, errors });
  const eraft = summarizeGaps([gap(30), gap(10, 1), gap(20, 2)]);
  assert.deepEqual([eraft.medianMs, eraft.worstMs, eraft.errors], [20, 30, 3]);
  const text = render([{ trial: 'kill', eraft, etcd: summarizeGaps([gap(1_000), gap(1_500), gap(800)]) }]);
  assert.match(text, /eraft +3 +20\.0 +30\.0 +3\n/);
  assert.match(text, /eraft \/ etcd +0\.020× +0\.020×\n/);
});

test('invalid options exit with code 2 before any process is started', async () => {
  for (const argv of [
    ['--only', 'luck'],
    ['--kills', 'all'],
  ])
    assert.equal(await main(argv), 2);
});
