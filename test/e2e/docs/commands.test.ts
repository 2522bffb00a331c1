// Runs every command and program in the documentation against real processes, except those that not-run.ts lists with a
// reason. Each page has a doc test in pages/, which takes the page's code snippets one by one and runs them. The page's
// test fails if a runnable snippet is left over. Two kinds of snippet need not be run: `name` (inline code that only
// mentions something) and `data` (a file's content or a command's output).
//
// Needs: Linux, user namespaces, curl, etcd, ip, jq, openssl, prometheus, promtool
// Needs: redis-cli, redis-server, systemd-analyze, valkey-benchmark, wrk, Chromium
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { assertOptionsExist, isCommandSynopsis, isKnownOption, optionsIn } from '../../support/documented-names.js';
import { NOT_RUN } from './not-run.js';
import { DEPLOYMENT_DOC_TESTS } from './pages/deployment.js';
import { DEVELOPMENT_DOC_TESTS } from './pages/development.js';
import { OPERATIONS_DOC_TESTS } from './pages/operations.js';
import { Sandbox } from './sandbox.js';
import { PAGES, type Snippet, snippetsOf } from './snippets.js';

const DOC_TESTS = {
  ...DEVELOPMENT_DOC_TESTS,
  ...DEPLOYMENT_DOC_TESTS,
  ...OPERATIONS_DOC_TESTS,
};
const SNIPPETS = new Map(PAGES.map((path) => [path, snippetsOf(path)]));
const ALL_SNIPPETS = [...SNIPPETS.values()].flat();
/** These pages mention options of the benchmarks and the simulator, which the CLI does not have. */
const PAGES_ABOUT_OTHER_PROGRAMS = /^docs\/(explanation\/benchmarks\.md|internals\/)/;
/** Options that pages may mention although the CLI does not declare them: `--help`, and those of other programs. */
const FOREIGN_OPTIONS = [
  '--now',
  '--help',
  '--heap-growing-percent',
  '--no-maglev-osr',
  '--external',
  '--cacert',
  '--import',
  '--parallel',
];

/** Matches `pattern` against a command without its trailing comment. Returns null for other kinds of snippet. */
function matchCommand({ kind, text }: Snippet, pattern: RegExp): string[] | null {
  return kind === 'command' ? pattern.exec(text.replace(/\s+# .*/, '')) : null;
}

async function runDocTest(path: string, snippets: readonly Snippet[]): Promise<void> {
  const remaining = snippets.filter(
    (snippet) => snippet.kind !== 'name' && !NOT_RUN.some(({ pattern }) => matchCommand(snippet, pattern)),
  );
  const takeSnippet = (fragment: string): string => {
    const found = remaining.find(({ text }) => text.includes(fragment));
    assert.ok(found, `${path} has no unused snippet that contains: ${fragment}`);
    remaining.splice(remaining.indexOf(found), 1);
    return found.text;
  };
  if (DOC_TESTS[path] !== undefined) {
    await using sandbox = new Sandbox();
    await DOC_TESTS[path](sandbox, takeSnippet);
  }
  const untested = remaining.filter(({ kind }) => kind !== 'data').map(({ location, text }) => `${location}: ${text}`);
  assert.ok(
    untested.length === 0,
    `no doc test runs these snippets; add them to a test in test/e2e/docs/pages:\n${untested.join('\n')}`,
  );
}

describe('the commands and programs of each page work as documented', { concurrency: 3 }, () => {
  for (const [path, snippets] of SNIPPETS) test(path, () => runDocTest(path, snippets));
});

test('every doc test belongs to a page that exists', () => {
  const withoutPage = Object.keys(DOC_TESTS).filter((path) => !PAGES.includes(path));
  assert.deepEqual(withoutPage, []);
});

describe('commands that cannot be run pass a static check', { concurrency: 2 }, () => {
  for (const { pattern, reason, check } of NOT_RUN) {
    test(`${pattern.source}: ${reason}`, async () => {
      const found = ALL_SNIPPETS.map((item) => matchCommand(item, pattern)).filter((item) => item !== null);
      assert.ok(found.length > 0, 'no page has a command that matches this pattern; remove it from not-run.ts');
      for (const [, ...groups] of found) await check(...groups);
    });
  }
});

test('every command and option that is mentioned in inline code exists', () => {
  const unknown: string[] = [];
  for (const { text, location } of ALL_SNIPPETS.filter(({ kind }) => kind === 'name')) {
    // A synopsis is an eraft command followed only by options and upper-case placeholders.
    if (isCommandSynopsis(text)) assertOptionsExist(text);
    if (!text.startsWith('--') || PAGES_ABOUT_OTHER_PROGRAMS.test(location)) continue;
    if (!optionsIn(text).every((name) => isKnownOption(name) || FOREIGN_OPTIONS.includes(name)))
      unknown.push(`${location}: ${text}`);
  }
  assert.deepEqual(unknown, []);
});
