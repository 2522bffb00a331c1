// Needs: Linux
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { renderFiles } from '../../../bench/report/page.js';
import { readText } from '../../support/sources.js';

/** The last digits of a chart's coordinates may differ between platforms. */
const withShortFractions = (text: string): string =>
  text.replaceAll(/\d+\.\d{4,}/g, (n) => String(+Number(n).toFixed(3)));

test('the documented tables and charts show the recorded results', () => {
  for (const [path, text] of renderFiles()) {
    assert.doesNotMatch(text, /NaN|undefined|-dirty/, path);
    const isCurrent = withShortFractions(readText(path)) === withShortFractions(text);
    assert.ok(isCurrent, `${path} is outdated. Run: npm run bench -- render`);
  }
});
