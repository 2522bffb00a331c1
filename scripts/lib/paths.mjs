// The directories of the clone, of its build output, and of the cache that all clones of a user share.
import { mkdtempSync, rmSync } from 'node:fs';
import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT = resolve(fileURLToPath(import.meta.url), '../../..');
export const BUILD = join(ROOT, 'build');
export const TARGET = join(ROOT, 'target');
export const CACHE = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'eraft');

const IS_LINUX = process.platform === 'linux';

/** The addon, under the name that the generated loader expects, relative to the clone. */
export const ADDON = `native/eraft.${process.platform}-${process.arch}${IS_LINUX ? '-gnu' : ''}.node`;

/** The addon as cargo builds it, relative to the target directory. */
export const LIBRARY = `release/liberaft_binding.${IS_LINUX ? 'so' : 'dylib'}`;

/** Returns the path of the JavaScript that tsc makes of a TypeScript file. Both are relative to the clone. */
export function compiledPath(source) {
  return join('build', source.replace(/\.ts$/, '.js'));
}

/** Creates a directory in the build directory, which is removed when the process exits. */
export function createTempDir() {
  const dir = mkdtempSync(join(BUILD, '.temp-'));
  process.on('exit', () => rmSync(dir, { recursive: true, force: true }));
  return dir;
}
