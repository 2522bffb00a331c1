// SAFETY comments cite their tests on a `Tested:` line. This file checks that those tests exist.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { listFiles, readText } from '../support/sources.js';

const NOTE = /(?:\/\/|\*) *Tested:(.*(?:\n *(?:\/\/|\*) {2,}.*)*)/g;

test('every test file that a SAFETY comment cites exists', () => {
  const checks = [...listFiles('test', ['.test.ts', '.txt']), ...listFiles('native/core/tests', ['.rs'])];
  const missing: string[] = [];
  for (const path of [...listFiles('ts', ['.ts']), ...listFiles('native/core/src', ['.rs'])]) {
    for (const [, text = ''] of readText(path).matchAll(NOTE)) {
      for (const [name] of text.matchAll(/[\w./*-]+\.(?:txt|test\.ts|rs)\b/g)) {
        const parts = name.split('*').map((part) => part.replaceAll('.', '\\.'));
        const pattern = new RegExp(`(^|/)${parts.join('[^/]*')}$`);
        if (!checks.some((check) => pattern.test(check))) missing.push(`${path}: ${name}`);
      }
    }
  }
  assert.deepEqual(missing, []);
});
