// A mutant is a patch that introduces a bug, which the test suite must detect. These tests check that every mutant
// applies to the current sources, and that a mutant can be refreshed automatically after a refactoring.
//
// Needs: git
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { withTempDir } from '../../support/directories.js';
import { ROOT } from '../../support/sources.js';

interface Mutant {
  readonly name: string;
  /** The text before the diff. Its fields (Bug, Source, Tests, Name, With, Seed) are described in patches.mjs. */
  readonly header: string;
  /** The test files that must detect the bug. */
  readonly tests: readonly string[];
  /** The source files that the patch changes. */
  readonly files: readonly string[];
}

/** The exports of patches.mjs. */
interface Patches {
  readMutants(): Mutant[];
  /** Returns the patched text of each file by path, or undefined if the patch does not apply. */
  mutatedSources(mutant: Mutant): Map<string, string> | undefined;
  /** Saves the unstaged changes as the mutant `name`. */
  saveMutant(name: string): void;
  /** Merges the patch with later changes to the sources. Returns false, and changes nothing, after a conflict. */
  refreshMutant(mutant: Mutant): boolean;
}

const importPatches = (root: string): Promise<Patches> =>
  import(pathToFileURL(join(root, 'test/mutants/patches.mjs')).href);

test('every mutant has a complete header, changes only the product, and applies', async () => {
  const { readMutants, mutatedSources } = await importPatches(ROOT);
  const mutants = readMutants();
  assert.ok(mutants.length >= 30, `${mutants.length} mutants`);
  for (const { name, header, tests, files } of mutants) {
    assert.match(
      header,
      /^Bug: \S.*\.\nSource: \S.*(\nTests: .+(\nName: .+)?|(\nWith: \S+=\S*( \S+=\S*)*)?(\nSeed: \d+)?)$/,
      name,
    );
    for (const file of tests) assert.ok(existsSync(join(ROOT, file)), `${name} names ${file}, which does not exist`);
    for (const file of files) assert.match(file, /^(ts|native)\//, name);
  }
  const outdated = mutants.filter((mutant) => mutatedSources(mutant) === undefined).map(({ name }) => name);
  assert.ok(outdated.length === 0, `run 'npm run test:mutants -- --refresh' for: ${outdated.join(', ')}`);
});

test('a saved mutant follows a renamed file and a renamed identifier, but not a change to the same words', () =>
  withTempDir(async (root) => {
    const env = { PATH: process.env.PATH, GIT_CONFIG_NOSYSTEM: '1' };
    const git = (...args: string[]) =>
      execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@b', ...args], { cwd: root, env, stdio: 'pipe' });
    const source = (condition: string) => `${'// A line that stays.\n'.repeat(5)}if (${condition}) lead();\n`;
    for (const path of ['scripts/lib', 'test/mutants/patches.mjs'])
      cpSync(join(ROOT, path), join(root, path), { recursive: true });
    const { readMutants, mutatedSources, saveMutant, refreshMutant } = await importPatches(root);
    const savedMutant = (): Mutant => readMutants()[0] ?? assert.fail('no mutant was saved');
    mkdirSync(join(root, 'ts'));
    writeFileSync(join(root, 'ts/old.ts'), source('votes > half'));
    git('init');
    git('add', '.');
    git('commit', '-m', 'first');

    writeFileSync(join(root, 'ts/old.ts'), source('votes >= half'));
    saveMutant('tie');
    git('restore', 'ts');
    git('mv', 'ts/old.ts', 'ts/new.ts');
    writeFileSync(join(root, 'ts/new.ts'), source('granted > half'));
    assert.equal(mutatedSources(savedMutant()), undefined);
    assert.equal(refreshMutant(savedMutant()), true);
    assert.deepEqual(mutatedSources(savedMutant()), new Map([['ts/new.ts', source('granted >= half')]]));

    git('add', '.');
    git('commit', '-m', 'second');
    // This change rewrites the very words that the mutant changes, so the two conflict.
    writeFileSync(join(root, 'ts/new.ts'), source('hasQuorum()'));
    const before = readFileSync(join(root, 'test/mutants/tie.patch'), 'utf8');
    assert.equal(refreshMutant(savedMutant()), false);
    assert.equal(readFileSync(join(root, 'test/mutants/tie.patch'), 'utf8'), before);
  }));
