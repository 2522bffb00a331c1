// Golden files: expected text that is regenerated, not edited, when the wording of a message changes.
import assert from 'node:assert/strict';
import { existsSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { ROOT } from './sources.js';

/**
 * Set by `npm test -- --update`. Golden files, and the expected output in Raft transcript tests, are then rewritten
 * instead of compared.
 */
export const UPDATE_GOLDEN = process.env.ERAFT_UPDATE_GOLDEN === '1';

/** Asserts that `text` equals the section called `label`. Labels are single lines, and unique within a test file. */
export type AssertGolden = (label: string, text: string) => void;

/**
 * Returns the assertion for the golden file of a test file: `foo.golden`, next to `foo.test.ts`.
 *
 * An update does not remove unused sections. To drop them, delete the golden file first.
 *
 * Use golden text only where no error code or value identifies the behaviour. If there is an error code, assert it as
 * well. Temporary directories and the ports of addresses are masked; the caller masks any other part of the text that
 * varies between runs.
 *
 * @example
 * const assertGolden = goldenFile(import.meta.url);
 * assertGolden('restore from a pipe', result.stderr);
 */
export function goldenFile(testModuleUrl: string): AssertGolden {
  const compiledTestPath = relative(join(ROOT, 'build'), fileURLToPath(testModuleUrl));
  const path = join(ROOT, compiledTestPath.replace(/(\.test)?\.js$/, '.golden'));
  const sections = parse(existsSync(path) ? readFileSync(path, 'utf8') : '');
  const updated = new Set<string>();
  return (label, text) => {
    const actual = mask(text).trimEnd();
    assert.notEqual(actual, '', `"${label}": there is no text to compare`);
    // If a label is used twice, only its first text is written. The second is compared with it, so text that varies
    // fails even during an update.
    if (UPDATE_GOLDEN && !updated.has(label)) {
      updated.add(label);
      writeFileSync(path, format(sections.set(label, actual)));
    }
    const expected = sections.get(label);
    if (actual === expected) return;
    const hint = `If the change is intended, run: npm test -- ${compiledTestPath.replace(/\.js$/, '')} --update`;
    const message = `"${label}" differs from ${relative(ROOT, path)}. ${hint}\nexpected: ${expected}\nactual:   ${actual}`;
    throw new assert.AssertionError({ message, actual, expected, operator: 'strictEqual' });
  };
}

/** Replaces the path of each temporary directory of a test with `<tmp>`. */
export function maskTemporaryDirectories(text: string): string {
  const parents = [realpathSync(tmpdir()), tmpdir()].map((path) => path.replaceAll(/\W/g, '\\$&'));
  return text.replaceAll(new RegExp(`(${parents.join('|')})/eraft-[\\w-]+`, 'g'), '<tmp>');
}

/** Masks what varies between runs and platforms: temporary directories, the wording of OS errors, and ports. */
function mask(text: string): string {
  return maskTemporaryDirectories(text)
    .replaceAll(/[^:\n]+(?= \(os error \w+\))/g, ' <text of the C library>')
    .replaceAll(/(\d+\.\d+\.\d+\.\d+|localhost|\]):\d+/g, '$1:<port>');
}

/** Parses a golden file into texts by label. Each section starts with a line `=== <label>`. */
function parse(text: string): Map<string, string> {
  const sections = text.split(/^=== /m).slice(1);
  return new Map(
    sections.map((section) => [section.split('\n', 1)[0] ?? '', section.slice(section.indexOf('\n') + 1).trimEnd()]),
  );
}

function format(sections: ReadonlyMap<string, string>): string {
  const labels = [...sections.keys()].sort();
  return labels.map((label) => `=== ${label}\n${sections.get(label)}\n`).join('\n');
}
