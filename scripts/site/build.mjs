// The documents as a site, in build/site. All its links are relative: it works from a folder, and below any address.
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import Eleventy from '@11ty/eleventy';
import { ROOT } from '../lib/paths.mjs';
import { readPages, readParts } from './pages.mjs';

const SITE = 'build/site';

/** A script, as a page in a folder may not fetch JSON. */
function searchable(pages) {
  const all = pages
    .filter(({ path }) => path.endsWith('.md'))
    .flatMap(({ url, sections }) =>
      sections.map(({ id, title, text }) => ({ id: `${url}#${id}`, page: sections[0].title, title, text })),
    );
  return `window.sections = ${JSON.stringify(all)};`;
}

function config(eleventy) {
  const { pages, pictures } = readPages();
  const parts = readParts();
  const order = parts.flatMap(({ items }) => items).filter(({ onPath }) => onPath);
  const add = (url, text, data) => eleventy.addTemplate(`${url}.11ty.js`, () => text, { ...data, permalink: url });
  for (const { url, html, sections } of pages) {
    const at = order.findIndex((item) => item.url === url);
    const around = at < 0 ? {} : { previous: order[at - 1], next: order[at + 1] };
    const root = '../'.repeat(url.split('/').length - 1);
    add(url, html, { layout: 'page.njk', url, root, parts, sections, ...around });
  }
  add('sections.js', searchable(pages));
  eleventy.setIncludesDirectory('theme');
  eleventy.addPassthroughCopy({
    'scripts/site/theme/site.css': 'site.css',
    'scripts/site/theme/site.js': 'site.js',
    'node_modules/minisearch/dist/umd/index.js': 'minisearch.js',
    'node_modules/minisearch/LICENSE.txt': 'minisearch-license.txt',
    ...Object.fromEntries(pictures.map((path) => [path, path])),
  });
}

process.chdir(ROOT);
rmSync(SITE, { recursive: true, force: true });
await new Eleventy('scripts/site', SITE, { config, configPath: false, quietMode: true }).write();
process.stdout.write(`Open ${pathToFileURL(join(SITE, 'index.html'))}\n`);
