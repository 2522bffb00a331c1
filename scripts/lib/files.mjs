// Reads and writes the files of the build.
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

export function readIfExists(path) {
  return existsSync(path) ? readFileSync(path, 'utf8') : undefined;
}

export function writeIfChanged(path, text) {
  if (readIfExists(path) === text) return;
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
}

/** Returns the package.json of a directory. */
export function readManifest(dir) {
  return JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8'));
}

/** Returns a hash that changes when one of the files is changed or removed. */
export function fingerprintOf(paths) {
  const hash = createHash('sha256');
  for (const path of paths) hash.update(existsSync(path) ? readFileSync(path) : 'missing').update('\0');
  return hash.digest('hex');
}
