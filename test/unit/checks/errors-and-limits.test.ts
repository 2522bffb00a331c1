// Checks that the error table is consistent, and that TypeScript and Rust have the same limits.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ERRORS } from '../../../ts/base/errors.js';
import { LIMITS } from '../../../ts/base/limits.js';
import { readText } from '../../support/sources.js';

test('wire numbers are unique, and no error with an unknown outcome is retryable', () => {
  const definitions = Object.values(ERRORS);
  assert.equal(new Set(definitions.map((error) => error.wire)).size, definitions.length);
  for (const error of definitions) assert.ok(!(error.retryable && (error.outcome as string) === 'unknown'));
});

/** Evaluates an integer literal or a product of them, such as `16_384` or `4 * 1024`. */
function parseProduct(text: string): number {
  assert.match(text, /^[\d_]+( \* [\d_]+)*$/);
  return text.split(' * ').reduce((value, factor) => value * Number(factor.replaceAll('_', '')), 1);
}

test('the limits in Rust equal those in ts/base/limits.ts', () => {
  const lines = readText('native/core/src/command/limits.rs').matchAll(/^pub const (\w+): usize = ([^;]+);$/gm);
  const rustLimits = [...lines].map(([, name = '', value = '']) => {
    const camelCaseName = name.toLowerCase().replaceAll(/_(\w)/g, (_, letter: string) => letter.toUpperCase());
    return [camelCaseName, parseProduct(value)] as const;
  });
  assert.deepEqual(Object.fromEntries(rustLimits), LIMITS);
});
