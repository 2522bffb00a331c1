// The documentation cites tests for each guarantee, and for each rule that the simulator's seeds do not reach. This file
// checks that those tests exist.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { ROOT, readText } from '../../support/sources.js';

interface TestReference {
  readonly file: string;
  /** A part of the test's name. Empty for a transcript, because a transcript file is a single test. */
  readonly name: string;
}

/** Returns the rows of the tables after `heading`, each with its guarantee and the tests that it cites. */
function guaranteeRows(
  page: string,
  heading: string,
): { readonly guarantee: string; readonly tests: readonly TestReference[] }[] {
  const [, section = ''] = readText(page).split(heading);
  const lines = section.split('\n');
  // Skips the header rows.
  const cells = lines
    .filter((line) => /^\| (?!(?:Guarantee|Rule) \|)/.test(line))
    .map((line) => line.split('|').slice(1, -1));
  return cells.map((row) => ({
    guarantee: row[0]?.trim() ?? '',
    tests: (row.at(-1) ?? '').split(';').map((text) => {
      const match = /^ ?`(?<file>[^`]+)`(?: \*(?<name>[^*]+)\*)? ?$/.exec(text);
      assert.ok(match?.groups, `expected a file and a test name, got: ${text}`);
      return { file: match.groups.file ?? '', name: match.groups.name ?? '' };
    }),
  }));
}

for (const [page, heading] of [
  ['docs/internals/testing.md', '## Guarantees and their tests'],
  ['docs/internals/seed-coverage.md', '## Rules and their tests'],
] as const)
  test(`every test that ${page} cites exists`, () => {
    const table = guaranteeRows(page, heading);
    assert.ok(table.length > 30, `${table.length} rows`);
    for (const { guarantee, tests } of table) {
      assert.ok(guarantee.length > 10 && tests.length > 0);
      for (const { file, name } of tests) {
        assert.ok(existsSync(join(ROOT, file)), `${file} does not exist`);
        if (name === '') assert.match(file, /^test\/unit\/raft\/transcripts\//, `${file} is cited without a test name`);
        else if (file.endsWith('.rs'))
          assert.ok(readText(file).includes(`fn ${name}(`), `${file} has no test named ${name}`);
        else
          assert.ok(file.endsWith('.test.ts') && readText(file).includes(name), `${file} has no test named: ${name}`);
      }
    }
  });
