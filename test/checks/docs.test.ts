// Checks facts that are written in two places, such as in the code and in the documentation: error codes, the CLI's
// advice for each error, and limits.
//
// The columns of docs/reference/errors.md are, from index 0: code, wire number (the error's number in the binary
// protocol), retryable, outcome (whether a failed write may have been applied), meaning and remedy.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ERRORS } from '../../ts/base/errors.js';
import { LIMITS } from '../../ts/base/limits.js';
import { ADVICE } from '../../ts/cli/error-advice.js';
import { readText } from '../support/sources.js';

/**
 * Returns the table rows of a Markdown file that start with a code span. Each row is a list of cells without backticks.
 */
function tableRows(path: string): string[][] {
  return readText(path)
    .split('\n')
    .filter((line) => line.startsWith('| `'))
    .map((line) =>
      line
        // Split at each pipe that is not escaped.
        .split(/(?<!\\)\|/)
        .slice(1, -1)
        .map((cell) => cell.trim().replaceAll('`', '')),
    );
}

test('docs/reference/errors.md lists every error code with its wire number, retryability and outcome', () => {
  const documented = tableRows('docs/reference/errors.md').map(([code, wire, retryable, outcome]) => [
    code,
    wire,
    retryable,
    outcome,
  ]);
  const defined = Object.entries(ERRORS).map(([code, definition]) => [
    code,
    String(definition.wire),
    definition.retryable ? 'yes' : 'no',
    definition.outcome,
  ]);
  assert.deepEqual(documented, defined);
});

test('docs/reference/errors.md gives a meaning and a remedy for every error', () => {
  // The minimum lengths are arbitrary. They only catch empty cells and placeholders.
  for (const row of tableRows('docs/reference/errors.md'))
    assert.ok((row[4] ?? '').length > 10 && (row[5] ?? '').length > 5, row[0]);
});

test('the advice that the CLI prints matches docs/reference/errors.md', () => {
  const documented = tableRows('docs/reference/errors.md').map((row) => [
    row[0],
    (row[5] ?? '').replace(/\.$/, '').toLowerCase(),
  ]);
  const cliAdvice = Object.entries(ADVICE).map(([code, text]) => [code, text.toLowerCase()]);
  assert.deepEqual(cliAdvice, documented);
});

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
