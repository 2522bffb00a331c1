// Opens the HTML report of `eraft bench` in a browser.
//
// Needs: Chromium
import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type { Page } from 'playwright-core';
import { renderHtmlReport } from '../../../ts/cli/bench/html-report.js';
import type { BenchResult, BenchResults } from '../../../ts/cli/bench/report.js';
import { PLAN, resultOf } from '../../support/bench-plan.js';
import { assertAccessible, createPageVisitor, PHONE_CONTEXT, waitForText } from '../../support/browser.js';
import { withTempDir } from '../../support/directories.js';

const MARKUP = `</p><script>throw new Error('injected')</script>`;

async function stepResult(rate: number, operations: number): Promise<BenchResult> {
  const latencyUs = rate * 10;
  const result = await resultOf([...Array(operations).fill(latencyUs / 1_000), 'RangeError']);
  const timeline = [
    {
      seconds: 1,
      perSecond: operations,
      errorsPerSecond: 0,
      ...(operations > 0 && { p50Us: latencyUs, p99Us: latencyUs }),
    },
    { seconds: 2, perSecond: 0, errorsPerSecond: 1 },
  ];
  return { ...result, plan: { ...PLAN, rate, endpoints: [MARKUP] }, timeline };
}

describe('the report of eraft bench', { timeout: 240_000 }, () => {
  const visit = createPageVisitor();
  const openReport = (results: BenchResults, body: (page: Page) => Promise<void>, options = {}): Promise<void> =>
    withTempDir(async (dir) => {
      const path = join(dir, 'report.html');
      await writeFile(path, await renderHtmlReport(results));
      await visit(pathToFileURL(path).href, body, options);
    });

  test('a sweep has its curve and three charts per step, and shows the values under the pointer', async () =>
    // The second step is overloaded, so its point is to the left of the first.
    openReport([await stepResult(100, 200), await stepResult(300, 100)], async (page) => {
      assert.equal(await page.locator('canvas').count(), 7);
      await waitForText(page, MARKUP);
      await assertAccessible(page);
      await page.locator('.u-over').first().hover();
      await waitForText(page.locator('.u-legend').first(), '3 ms');
    }));

  test('a run in which every operation failed shows its errors in red, and fits a phone', async () =>
    openReport(
      [await stepResult(100, 0)],
      async (page) => {
        assert.equal(await page.locator('canvas').count(), 1);
        await waitForText(page, 'RangeError 1');
        const marker = page.locator('.u-series', { hasText: 'failed' }).locator('.u-marker');
        const colour = await marker.evaluate((element) => element.style.borderColor);
        const [red = 0, green = 0] = colour.match(/\d+/g)?.map(Number) ?? [];
        assert.ok(red > green, colour);
        await assertAccessible(page);
      },
      { ...PHONE_CONTEXT, colorScheme: 'dark' },
    ));
});
