// The files of the mutants: how they are read, written, and brought up to date after the sources have changed.
//
// NAME.patch is a header, an empty line and a diff of ts/ or native/. The fields of the header are:
//
//   Bug:     what the mutant breaks
//   Source:  where such a bug was seen
//   Tests:   the test files that must detect it; without this field, the simulator must
//   Name:    a part of the name of the test that detected it last time, which is tried first
//   With:    options for the simulator, if the usual runs rarely reach the bug
//   Profile: the profile of the simulator's seeds, if it is not the default
//   Seed:    the simulator seed that detected it last time, which is tried first
import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { Failure } from '../../scripts/lib/commands.mjs';
import { ROOT } from '../../scripts/lib/paths.mjs';

const pathOf = (name) => join(ROOT, 'test/mutants', `${name}.patch`);
const readSource = (path) => readFileSync(join(ROOT, path), 'utf8');

export function readMutants() {
  const files = readdirSync(import.meta.dirname).filter((file) => file.endsWith('.patch'));
  return files.sort().map((file) => readMutant(basename(file, '.patch')));
}

function readMutant(name) {
  const text = readFileSync(pathOf(name), 'utf8');
  const [header] = text.split('\n\n', 1);
  const diff = text.slice(header.length + 2);
  const field = (key) => new RegExp(`^${key}: (.+)$`, 'm').exec(header)?.[1];
  return {
    name,
    header,
    diff,
    bug: field('Bug'),
    tests: (field('Tests')?.split(' ') ?? []).map((test) => `test/${test}.test.ts`),
    testName: field('Name'),
    settings: field('With')?.split(' ') ?? [],
    profile: field('Profile'),
    seed: field('Seed') && Number(field('Seed')),
    files: [...diff.matchAll(/^\+\+\+ b\/(.+)$/gm)].map(([, path]) => path),
  };
}

/** Returns the hunks of a diff: the file, the text before and the text after. Line numbers are ignored. */
function hunksOf(diff) {
  return diff
    .split(/^(?:diff --git .*\n)?--- a\/.*\n\+\+\+ b\//m)
    .slice(1)
    .flatMap((section) => {
      const [file, ...hunks] = section.split(/^@@.*\n/m);
      const side = (hunk, sign) =>
        (hunk.match(new RegExp(`^(?:[ ${sign}].*)?\n`, 'gm')) ?? []).map((line) => line.slice(1) || '\n');
      return hunks.map((hunk) => ({
        path: file.trim(),
        before: side(hunk, '-').join(''),
        after: side(hunk, '+').join(''),
      }));
    });
}

function occursOnce(text, lines) {
  return lines !== '' && `\n${text}`.split(`\n${lines}`).length === 2;
}

/**
 * Applies a mutant in memory.
 *
 * @returns A map from each path to its mutated text, or `undefined` unless every hunk matches in exactly one place.
 */
export function mutatedSources({ diff }, read = (path) => (existsSync(join(ROOT, path)) ? readSource(path) : '')) {
  const sources = new Map();
  for (const { path, before, after } of hunksOf(diff)) {
    const text = sources.get(path) ?? read(path);
    if (!occursOnce(text, before)) return undefined;
    sources.set(path, `\n${text}`.replace(`\n${before}`, () => `\n${after}`).slice(1));
  }
  return sources.size > 0 ? sources : undefined;
}

function git(...args) {
  return spawnSync('git', args, { cwd: ROOT, encoding: 'utf8', maxBuffer: 2 ** 28 });
}

/** Runs a git command whose last arguments are temporary files with the given texts. */
function gitOnTexts(args, texts) {
  const directory = mkdtempSync(join(tmpdir(), 'eraft-mutant-'));
  try {
    for (const [i, text] of texts.entries()) writeFileSync(join(directory, String(i)), text);
    return git(...args, ...texts.map((_, i) => join(directory, String(i))));
  } finally {
    rmSync(directory, { recursive: true });
  }
}

/** Returns a diff with the least context that is unambiguous, so that few edits to the file break it. */
function minimalDiff(path, original, mutated) {
  for (let context = 0; context < 50; context++) {
    const { stdout } = gitOnTexts(
      ['diff', '--no-index', '--no-color', '--no-ext-diff', `-U${context}`],
      [original, mutated],
    );
    const hunks = stdout.slice(stdout.indexOf('\n@@') + 1).replaceAll(/^(@@.*?@@).*/gm, '$1');
    const diff = `--- a/${path}\n+++ b/${path}\n${hunks}`;
    if (mutatedSources({ diff }, () => original)?.get(path) === mutated) return diff;
  }
  throw new Failure(`the mutant does not change ${path}, or no context identifies the place`);
}

function write(name, header, diff) {
  writeFileSync(pathOf(name), `${header}\n\n${diff}`);
}

export function recordKill({ name, header, diff }, { seed, testName }) {
  const field = seed ? `Seed: ${seed}` : `Name: ${testName}`;
  write(name, `${header.replace(/\n(Seed|Name): .*/, '')}\n${field}`, diff);
}

/** Saves the unstaged changes of ts/ and native/ as the diff of a mutant, and keeps its header if it has one. */
export function saveMutant(name) {
  const paths = git('diff', '--name-only', '--', 'ts', 'native').stdout.split('\n').filter(Boolean);
  if (paths.length === 0) throw new Failure('ts/ and native/ have no unstaged change to save as a mutant');
  const diffs = paths.map((path) => minimalDiff(path, git('show', `:${path}`).stdout, readSource(path)));
  write(name, existsSync(pathOf(name)) ? readMutant(name).header : 'Bug:\nSource:', diffs.join(''));
  return paths;
}

/** Merges word by word, so that a renamed identifier does not conflict with a mutation on the same line. */
function mergeWords(current, base, mutated) {
  const split = (text) =>
    `${text
      .match(/\w+|\s+|[^\w\s]/gu)
      .map((word) => JSON.stringify(word))
      .join('\n')}\n`;
  const { status, stdout } = gitOnTexts(['merge-file', '--stdout'], [current, base, mutated].map(split));
  return status === 0 ? JSON.parse(`[${stdout.trim().split('\n')}]`).join('') : undefined;
}

/** Returns where a file of `commit` is now, according to git's detection of renamed files. */
function currentPath(commit, path) {
  if (existsSync(join(ROOT, path))) return path;
  const renames = git('diff', '--name-status', '--find-renames=30', '--diff-filter=R', commit).stdout.split('\n');
  return renames.map((line) => line.split('\t')).find(([, from]) => from === path)?.[2];
}

/**
 * Rewrites a mutant that no longer applies, by merging it with the changes since the last commit at which it applied.
 *
 * @returns Whether the merge was free of conflicts. If not, the file is unchanged.
 */
export function refreshMutant(mutant) {
  const history = git('log', '--format=%H', '--', ...mutant.files)
    .stdout.split('\n')
    .filter(Boolean);
  for (const commit of history) {
    const readBase = (path) => git('show', `${commit}:${path}`).stdout;
    const sources = mutatedSources(mutant, readBase);
    if (sources === undefined) continue;
    const diffs = [...sources].map(([oldPath, mutated]) => {
      const path = currentPath(commit, oldPath);
      const merged = path && mergeWords(readSource(path), readBase(oldPath), mutated);
      return merged && merged !== readSource(path) && minimalDiff(path, readSource(path), merged);
    });
    if (!diffs.every(Boolean)) return false;
    write(mutant.name, mutant.header, diffs.join(''));
    return true;
  }
  return false;
}
