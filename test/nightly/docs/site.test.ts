// Checks that the site built by `npm run docs` is complete and has no broken links.
//
// Needs: Chromium
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { PAGES } from '../../e2e/docs/snippets.js';
import { createPageVisitor } from '../../support/browser.js';
import { listFiles, ROOT, readText } from '../../support/sources.js';

const SITE = pathToFileURL(join(ROOT, 'build/site/')).href;
/** The list items of the table of contents, docs/README.md: `- [title](link)` or `1. [title](link)`. */
const TOC_ITEMS = [...readText('docs/README.md').matchAll(/^(-|\d+\.) \[.+?\]\((.+?)\)/gm)];
const TOC_PAGES = TOC_ITEMS.map(([, listMarker, link = '']) => ({
  path: join('docs', link),
  isNumbered: listMarker !== '-',
}));
const READING_ORDER = TOC_PAGES.filter(({ isNumbered }) => isNumbered).map(({ path }) => path);

execFileSync(process.execPath, [join(ROOT, 'scripts/site/build.mjs')]);

test('the table of contents lists every page', () => {
  const missing = PAGES.filter((page) => page.startsWith('docs/') && !TOC_PAGES.some(({ path }) => path === page));
  // The table of contents does not list itself.
  assert.deepEqual(missing, ['docs/README.md']);
});

test('every link and anchor resolves, and no resource is loaded from another host', () => {
  const files = listFiles('build/site', ['.html']);
  assert.ok(files.length >= PAGES.length);
  const brokenLinks: string[] = [];
  for (const file of files) {
    for (const [, tag, link = ''] of readText(file).matchAll(/<(\w+)[^>]* (?:href|src)="(.*?)"/g)) {
      if (link.startsWith('data:') || (tag === 'a' && /^https?:/.test(link))) continue;
      const url = new URL(link, pathToFileURL(join(ROOT, file)));
      const anchor = decodeURIComponent(url.hash.slice(1));
      const exists = url.href.startsWith(SITE) && existsSync(url);
      if (!exists || (anchor !== '' && !readFileSync(url, 'utf8').includes(` id="${anchor}"`)))
        brokenLinks.push(`${file}: ${link}`);
    }
  }
  assert.deepEqual(brokenLinks, []);
});

const visit = createPageVisitor(); // Opens a URL in a browser. Fails if the page sends a request to another host.

test('on a phone screen, the "next" links lead through all numbered pages, and no page is too wide', () =>
  visit(
    `${SITE}index.html`,
    async (page) => {
      for (const path of READING_ORDER) {
        const title = /^# (.*)/.exec(readText(path))?.[1] ?? '';
        await page.getByRole('heading', { level: 1, name: title, exact: true }).waitFor();
        await page.waitForLoadState();
        assert.equal(await page.evaluate('document.documentElement.scrollWidth'), 390, `${path} is too wide`);
        if (path !== READING_ORDER.at(-1)) await page.click('[rel=next]');
      }
      assert.equal(await page.locator('[rel=next]').count(), 0);
    },
    { viewport: { width: 390, height: 800 } },
  ));

test('pressing Enter in the search box opens the matching section', () =>
  visit(`${SITE}docs/index.html`, async (page) => {
    await page.getByRole('searchbox').fill('disk ful');
    await page.getByRole('link', { name: 'The disk is full' }).waitFor();
    await page.keyboard.press('Enter');
    await page.waitForURL(`${SITE}docs/how-to/operate/troubleshoot.html#the-disk-is-full`);
  }));

for (const file of listFiles('build/site', ['.html']).filter((path) => readText(path).includes('class="mermaid')))
  test(`the diagrams of ${file} render`, () =>
    visit(pathToFileURL(join(ROOT, file)).href, async (page) => {
      // A diagram has the title from its `accTitle` line. The image that reports a syntax error has none.
      for (const diagram of await page.locator('.mermaid').all())
        await diagram.locator('> svg > title').waitFor({ state: 'attached' });
    }));
