// Builds a fake next version of eraft for upgrade tests: the current build with one more feature level.
import { cpSync, mkdirSync, renameSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));

export const NEXT_VERSION = '99.0.0';

/** Replaces ts/base/version.js. It wraps the original module, which is renamed to version-before.js. */
const VERSION_MODULE = `
import { BUILD as BEFORE } from './version-before.js';
export const VERSION = '${NEXT_VERSION}';
const number = BEFORE.levels.at(-1).number + 1;
export const BUILD = { version: VERSION, levels: [...BEFORE.levels, { number, since: VERSION }] };
`;

/** Creates the next version in `directory`, which must not exist. Its executables are in `<directory>/build/dist`. */
export function makeNextVersion(directory: string): void {
  mkdirSync(directory);
  cpSync(join(ROOT, 'build/dist'), join(directory, 'build/dist'), { recursive: true });
  cpSync(join(ROOT, 'package.json'), join(directory, 'package.json'));
  for (const name of ['node_modules', 'native']) symlinkSync(join(ROOT, name), join(directory, name));
  const base = join(directory, 'build/dist/base');
  renameSync(join(base, 'version.js'), join(base, 'version-before.js'));
  writeFileSync(join(base, 'version.js'), VERSION_MODULE);
}
