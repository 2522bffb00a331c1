import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { RESULTS_FILE } from '../../bench/report/main.js';
import { renderFiles } from '../../bench/report/page.js';
import { readResults, updateResults } from '../../bench/report/results.js';
import { readText } from '../support/sources.js';

/** The last digits of a chart's coordinates may differ between platforms. */
const withShortFractions = (text: string): string =>
  text.replaceAll(/\d+\.\d{4,}/g, (n) => String(+Number(n).toFixed(3)));

test('when a part fails, the others are saved, and it can be repeated alone', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'eraft-report-'));
  t.after(() => rmSync(dir, { recursive: true }));
  const file = join(dir, 'results.json');
  const [first, second] = [{ commit: 'first' }, { commit: 'second' }];
  const run = updateResults(file, ['etcd', 'shards', 'scale'], async (part) => {
    if (part === 'shards') throw new Error('no leader');
    return first;
  });
  await assert.rejects(run, /no leader.*--only shards,render/s);
  await updateResults(file, ['shards'], async () => second);
  assert.deepEqual(JSON.parse(readFileSync(file, 'utf8')), { etcd: first, shards: second, scale: first });
  assert.throws(() => readResults(file), /--only failover,large,servers,render/);
});

test('the documented tables and charts show the recorded results', () => {
  for (const [path, text] of renderFiles(readResults(RESULTS_FILE), readText)) {
    assert.doesNotMatch(text, /NaN|undefined/, path);
    const isCurrent = withShortFractions(readText(path)) === withShortFractions(text);
    assert.ok(isCurrent, `${path} is outdated. Run: npm run bench:report -- --only render`);
  }
});
