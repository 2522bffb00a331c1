// docs/internals/testing.md cites tests for each guarantee. This file checks that those tests exist.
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

/** Returns the rows of the table, each with its guarantee and the tests that it cites. */
function guaranteeRows(): { readonly guarantee: string; readonly tests: readonly TestReference[] }[] {
  const [, section = ''] = readText('docs/internals/testing.md').split('## Guarantees and their tests');
  const lines = section.split('\n');
  // Skips the header row.
  const cells = lines.filter((line) => /^\| (?!Guarantee)/.test(line)).map((line) => line.split('|').slice(1, -1));
  return cells.map((row) => ({
    guarantee: row[0]?.trim() ?? '',
    tests: (row.at(-1) ?? '').split(';').map((text) => {
      const match = /^ ?`(?<file>[^`]+)`(?: \*(?<name>[^*]+)\*)? ?$/.exec(text);
      assert.ok(match?.groups, `expected a file and a test name, got: ${text}`);
      return { file: match.groups.file ?? '', name: match.groups.name ?? '' };
    }),
  }));
}

test('every test that docs/internals/testing.md cites exists', () => {
  const table = guaranteeRows();
  assert.ok(table.length > 30, `${table.length} rows`);
  for (const { guarantee, tests } of table) {
    assert.ok(guarantee.length > 10 && tests.length > 0);
    for (const { file, name } of tests) {
      assert.ok(existsSync(join(ROOT, file)), `${file} does not exist`);
      if (name === '') assert.match(file, /^test\/raft\/transcripts\//, `${file} is cited without a test name`);
      else if (file.endsWith('.rs'))
        assert.ok(readText(file).includes(`fn ${name}(`), `${file} has no test named ${name}`);
      else assert.ok(file.endsWith('.test.ts') && readText(file).includes(name), `${file} has no test named: ${name}`);
    }
  }
});
