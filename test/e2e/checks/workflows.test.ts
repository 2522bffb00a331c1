// Checks that the GitHub Actions workflows are valid, and that the npm scripts which they run exist.
//
// Needs: actionlint
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { parseTriple } from '@napi-rs/cli';
import { parse } from 'yaml';
import { listFiles, ROOT, readText } from '../../support/sources.js';

const WORKFLOWS = listFiles('.github/workflows', ['.yml']);

test('the GitHub workflows pass actionlint', () => {
  assert.ok(WORKFLOWS.length > 0);
  const { status, stdout, stderr } = spawnSync('actionlint', WORKFLOWS, { cwd: ROOT, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
});

test('every npm script that the workflows or CONTRIBUTING.md mention exists', () => {
  const { scripts } = JSON.parse(readText('package.json'));
  const mentioned = [...WORKFLOWS, 'CONTRIBUTING.md'].flatMap(
    (path) => readText(path).match(/(?<=npm run )[\w:-]+\w\b(?!:)/g) ?? [],
  );
  assert.deepEqual(
    mentioned.filter((name) => !(name in scripts)),
    [],
  );
});

test('the release workflow builds and tests every platform of package.json', () => {
  const { jobs } = parse(readText('.github/workflows/release.yml'));
  const targets: string[] = JSON.parse(readText('package.json')).napi.targets;
  for (const job of [jobs.build, jobs['smoke-test']])
    assert.deepEqual(
      job.strategy.matrix.include.map(({ platform }: { platform: string }) => platform),
      targets.map((triple) => parseTriple(triple).platformArchABI),
    );
});
