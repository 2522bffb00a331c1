// SAFETY comments cite their tests on a `Tested:` line. This file checks that those tests exist.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { listFiles, readText } from '../../support/sources.js';

/** Captures the text after `Tested:`, including its indented continuation lines. */
const TESTED_LINE = /(?:\/\/[/!]?|\*) *Tested:(.*(?:\n *(?:\/\/[/!]?|\*) {2,}.*)*)/g;

test('every test file that a SAFETY comment cites exists', () => {
  const testFiles = [...listFiles('test', ['.test.ts', '.txt']), ...listFiles('native/core/tests', ['.rs'])];
  const missing: string[] = [];
  for (const path of [
    ...listFiles('ts', ['.ts']),
    ...['core', 'redis'].flatMap((crate) => listFiles(`native/${crate}/src`, ['.rs'])),
  ]) {
    for (const [, text = ''] of readText(path).matchAll(TESTED_LINE)) {
      for (const [name] of text.matchAll(/[\w./*-]+\.(?:txt|test\.ts|rs)\b/g)) {
        const parts = name.split('*').map((part) => part.replaceAll('.', '\\.'));
        const pattern = new RegExp(`(^|/)${parts.join('[^/]*')}$`);
        if (!testFiles.some((testFile) => pattern.test(testFile))) missing.push(`${path}: ${name}`);
      }
    }
  }
  assert.deepEqual(missing, []);
});
