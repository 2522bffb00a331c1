// Runs every command and program in the documentation against real processes, except those that not-run.ts lists with a
// reason.
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { checkOptions, isName, isOption, optionsIn } from '../support/documented-names.js';
import { Lab } from './lab.js';
import { NOT_RUN } from './not-run.js';
import { PAGES, type Snippet, snippetsOf } from './pages.js';
import { BUILDING } from './walks/building.js';
import { DEPLOYING } from './walks/deploying.js';
import { OPERATING } from './walks/operating.js';
import { SETTING_UP } from './walks/setting-up.js';

const WALKS = { ...BUILDING, ...DEPLOYING, ...SETTING_UP, ...OPERATING };
const SNIPPETS = new Map(PAGES.map((path) => [path, snippetsOf(path)]));
const ALL = [...SNIPPETS.values()].flat();
/** These pages mention options of the benchmarks and the simulator, which the CLI does not have. */
const OF_OTHER_PROGRAMS = /^docs\/(benchmarks|design[\w-]*)\.md/;
const FOREIGN_OPTIONS = ['--help', '--heap-growing-percent', '--external', '--cacert'];

function match({ kind, text }: Snippet, pattern: RegExp): string[] | null {
  return kind === 'command' ? pattern.exec(text.replace(/\s+# .*/, '')) : null;
}

async function walk(path: string, snippets: readonly Snippet[]): Promise<void> {
  const left = snippets.filter((it) => it.kind !== 'name' && !NOT_RUN.some(({ pattern }) => match(it, pattern)));
  const take = (part: string): string => {
    const found = left.find(({ text }) => text.includes(part));
    assert.ok(found, `${path} has no unused snippet that contains: ${part}`);
    left.splice(left.indexOf(found), 1);
    return found.text;
  };
  if (WALKS[path] !== undefined) {
    await using lab = new Lab();
    await WALKS[path](lab, take);
  }
  const untried = left.filter(({ kind }) => kind !== 'data').map(({ where, text }) => `${where}: ${text}`);
  assert.ok(untried.length === 0, `no doc test runs these snippets; add them to a test in test/docs/pages:\n${untried.join('\n')}`);
}

describe('the commands and programs of each page work as documented', { concurrency: 3 }, () => {
  for (const [path, snippets] of SNIPPETS) test(path, () => walk(path, snippets));
});

describe('commands that cannot be run pass a static check', { concurrency: 2 }, () => {
  for (const { pattern, why, check } of NOT_RUN) {
    test(`${pattern.source}: ${why}`, async () => {
      const found = ALL.map((each) => match(each, pattern)).filter((each) => each !== null);
      assert.ok(found.length > 0, 'no page has a command that matches this pattern; remove it from not-run.ts');
      for (const [, ...groups] of found) await check(...groups);
    });
  }
});

test('every command and option that is mentioned in inline code exists', () => {
  const unknown: string[] = [];
  for (const { text, where } of ALL.filter(({ kind }) => kind === 'name')) {
    if (isName(text)) checkOptions(text);
    if (!text.startsWith('--') || OF_OTHER_PROGRAMS.test(where)) continue;
    if (!optionsIn(text).every((name) => isOption(name) || FOREIGN_OPTIONS.includes(name)))
      unknown.push(`${where}: ${text}`);
  }
  assert.deepEqual(unknown, []);
});
