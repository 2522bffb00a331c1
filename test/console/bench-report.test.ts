// Opens the HTML report of `eraft bench` in a browser.
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type { Page } from 'playwright-core';
import { renderHtmlReport } from '../../ts/cli/bench/html-report.js';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import { type BenchResult, type BenchResults, buildResult } from '../../ts/cli/bench/report.js';
import { Timeline } from '../../ts/cli/bench/timeline.js';
import { PLAN } from '../support/bench-plan.js';
import { assertAccessible, createPageVisitor, PHONE_CONTEXT, waitForText } from '../support/browser.js';
import { withTempDir } from '../support/directories.js';

const MARKUP = `</p><script>throw new Error('injected')</script>`;

function stepResult(rate: number, operations: number): BenchResult {
  const recorder = new Recorder();
  const timeline = new Timeline(recorder);
  for (let i = 0; i < operations; i++) recorder.recordSuccess('put', rate * 10_000, 500_000);
  timeline.sampleIfDue(1_000);
  recorder.recordError(new RangeError());
  timeline.sampleIfDue(2_000);
  const interval = { seconds: 2, startedAt: '2026-01-01T00:00:00Z', endedAt: '2026-01-01T00:00:02Z', cpuMicros: 1 };
  return { ...buildResult({ ...PLAN, rate, endpoints: [MARKUP] }, recorder, interval, 0), timeline: timeline.samples };
}

describe('the report of eraft bench', { timeout: 240_000 }, () => {
  const visit = createPageVisitor();
  const openReport = (results: BenchResults, body: (page: Page) => Promise<void>, options = {}): Promise<void> =>
    withTempDir(async (dir) => {
      const path = join(dir, 'report.html');
      await writeFile(path, await renderHtmlReport(results));
      await visit(pathToFileURL(path).href, body, options);
    });

  test('a sweep has its curve and three charts per step, and shows the values under the pointer', () =>
    // The second step is overloaded, so its point is to the left of the first.
    openReport([stepResult(100, 200), stepResult(300, 100)], async (page) => {
      assert.equal(await page.locator('canvas').count(), 7);
      await waitForText(page, MARKUP);
      await assertAccessible(page);
      await page.locator('.u-over').first().hover();
      await waitForText(page.locator('.u-legend').first(), '3 ms');
    }));

  test('a run in which every operation failed shows its errors, and fits a phone', () =>
    openReport(
      [stepResult(100, 0)],
      async (page) => {
        assert.equal(await page.locator('canvas').count(), 1);
        await waitForText(page, 'RangeError 1');
        await assertAccessible(page);
      },
      { ...PHONE_CONTEXT, colorScheme: 'dark' },
    ));
});
