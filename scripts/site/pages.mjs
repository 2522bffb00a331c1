// What the site is made of: the table of contents, and all that links lead to from there. Paths are those of the clone.
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import { basename, dirname, extname, join, relative } from 'node:path';
import { ROOT } from '../lib/paths.mjs';
import { render } from './markdown.mjs';

const CONTENTS = 'docs/README.md';
const PICTURE = /\.(png|svg|jpg|webp)$/;

function urlOf(path) {
  return PICTURE.test(path) ? path : `${path.replace(/README\.md$/, 'index').replace(/\.md$/, '')}.html`;
}

/** A folder is shown as a list, and any other file that is no Markdown as one block of code. */
function markdownOf(path) {
  const file = join(ROOT, path);
  if (statSync(file).isDirectory())
    return [`# ${path}`, ...readdirSync(file).map((name) => `- [${name}](${basename(path)}/${name})`)].join('\n');
  const text = readFileSync(file, 'utf8');
  return path.endsWith('.md') ? text : `# ${path}\n~~~~${extname(path).slice(1) || basename(path)}\n${text}`;
}

/** The menu: each `##` of the table of contents, with the links that begin the items of its list. */
export function readParts() {
  const [, ...parts] = markdownOf(CONTENTS).split(/^## /m);
  return parts.map((part) => ({
    title: part.split('\n', 1)[0],
    items: [...part.matchAll(/^(-|\d+\.) \[(.+?)\]\((.+?)\)/gm)].map(([, mark, title, path]) => ({
      title,
      url: urlOf(join(dirname(CONTENTS), path)),
      onPath: mark !== '-', // numbered: to be read in this order
    })),
  }));
}

/** @throws Error for a link to a file that is not there */
export function readPages() {
  const menu = readParts().flatMap(({ items }) => items);
  const paths = new Set([CONTENTS]);
  const relink = (from, link) => {
    if (/^(\w+:|#)/.test(link)) return { url: link };
    const [file, anchor] = link.split('#');
    const named = relative(ROOT, join(ROOT, dirname(from), decodeURI(file)));
    const path = [join(named, 'README.md'), named].find((each) => existsSync(join(ROOT, each)));
    if (path === undefined || path.startsWith('..')) throw new Error(`${from} links to ${link}, which is not there`);
    paths.add(path);
    const url = relative(dirname(from), urlOf(path)) + (anchor === undefined ? '' : `#${anchor}`);
    return { url, title: menu.find((item) => item.url === urlOf(path))?.title };
  };
  const pages = [];
  const pictures = [];
  // The set grows while it is walked.
  for (const path of paths) {
    if (PICTURE.test(path)) pictures.push(path);
    else pages.push({ path, url: urlOf(path), ...render(markdownOf(path), (link) => relink(path, link)) });
  }
  return { pages, pictures };
}
