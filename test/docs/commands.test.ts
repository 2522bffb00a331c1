// Every command and program of the documents is run, against real processes, or stands in not-run.ts with the reason.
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
/** These pages name the options of the benches and the simulator. */
const OF_OTHER_PROGRAMS = /^docs\/(benchmarks|design[\w-]*)\.md/;
const FOREIGN_OPTIONS = ['--help', '--heap-growing-percent', '--external', '--cacert'];

function match({ kind, text }: Snippet, pattern: RegExp): string[] | null {
  return kind === 'command' ? pattern.exec(text.replace(/\s+# .*/, '')) : null;
}

async function walk(path: string, snippets: readonly Snippet[]): Promise<void> {
  const left = snippets.filter((it) => it.kind !== 'name' && !NOT_RUN.some(({ pattern }) => match(it, pattern)));
  const take = (part: string): string => {
    const found = left.find(({ text }) => text.includes(part));
    assert.ok(found, `${path} has no further code with: ${part}`);
    left.splice(left.indexOf(found), 1);
    return found.text;
  };
  if (WALKS[path] !== undefined) {
    await using lab = new Lab();
    await WALKS[path](lab, take);
  }
  const untried = left.filter(({ kind }) => kind !== 'data').map(({ where, text }) => `${where}: ${text}`);
  assert.ok(untried.length === 0, `nothing runs this; add it to test/docs/walks:\n${untried.join('\n')}`);
}

describe('a reader does what it says', { concurrency: 3 }, () => {
  for (const [path, snippets] of SNIPPETS) test(path, () => walk(path, snippets));
});

describe('not run, but checked', { concurrency: 2 }, () => {
  for (const { pattern, why, check } of NOT_RUN) {
    test(`${pattern.source}: ${why}`, async () => {
      const found = ALL.map((each) => match(each, pattern)).filter((each) => each !== null);
      assert.ok(found.length > 0, 'no page has such a command any more');
      for (const [, ...groups] of found) await check(...groups);
    });
  }
});

test('the commands and options that sentences name exist', () => {
  const unknown: string[] = [];
  for (const { text, where } of ALL.filter(({ kind }) => kind === 'name')) {
    if (isName(text)) checkOptions(text);
    if (!text.startsWith('--') || OF_OTHER_PROGRAMS.test(where)) continue;
    if (!optionsIn(text).every((name) => isOption(name) || FOREIGN_OPTIONS.includes(name)))
      unknown.push(`${where}: ${text}`);
  }
  assert.deepEqual(unknown, []);
});
