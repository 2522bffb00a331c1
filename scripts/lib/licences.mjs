// Finds the licence notices of third-party code. A *component* is `{ name, license, notices }`.
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Failure } from './commands.mjs';
import { readManifest } from './files.mjs';

/** Returns a licence file, or the comment of a C header that holds the licence. */
export function readNotice(path) {
  const text = readFileSync(path, 'utf8');
  if (!path.endsWith('.h')) return text.trim();
  const comment = text.match(/\/\*.*?\*\//gs).find((each) => each.includes('"AS IS"'));
  if (comment === undefined) throw new Failure(`${path} no longer contains a licence`);
  return comment;
}

/** Describes a crate or an npm package. Some of them name a standard licence, but do not contain its text. */
export function componentOf({ name, version, license, dir, repository, authors = [] }) {
  const files = readdirSync(dir).filter((file) => /^(licen[cs]e|copying|notice)/i.test(file));
  const notices = files.map((file) => readNotice(join(dir, file)));
  const owner = authors.join(', ') || `the authors of ${repository?.url ?? repository ?? name}`;
  if (notices.length === 0) notices.push(`Copyright ${owner}. The text of the licence appears elsewhere in this file.`);
  return { name: `${name} ${version}`, license, notices };
}

/** Describes the npm package that is installed in `dir`. */
export function packageComponent(dir) {
  return componentOf({ ...readManifest(dir), dir });
}

/** Returns a section for each distinct notice, which begins with the components that have it. */
export function noticeSections(components) {
  const namesByNotice = new Map();
  for (const { name, license, notices } of components)
    for (const notice of notices)
      namesByNotice.set(notice, new Set(namesByNotice.get(notice)).add(`${name} (${license})`));
  return [...namesByNotice].map(([notice, names]) => `${[...names].join('\n')}\n\n${notice}`);
}

/** Returns the comment with which a bundle ends, for the directories of the packages that it contains. */
export function licenceComment(packages) {
  if (packages.length === 0) return '';
  const sections = noticeSections(packages.map(packageComponent));
  return `/*\n${sections.join('\n\n').replaceAll('*/', '* /')}\n*/\n`;
}
