// Installs the other stores, which bench/embedded/package.json lists, into the cache directory.
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { findProgram, fingerprintOf, madeOnce } from '../lib/competitors.js';
import { BenchError } from '../lib/errors.js';
import { ProcessFailed } from '../lib/processes.js';
import type { Workplace } from '../lib/workplace.js';

/** The bench/embedded source directory. The compiled file runs from build/bench/embedded. */
const SOURCE = fileURLToPath(new URL('../../../bench/embedded/', import.meta.url));
const FILES = ['package.json', 'package-lock.json'];

/** Returns the pinned version of each package, by name. */
export function packageVersions(): Record<string, string> {
  const { dependencies } = JSON.parse(readFileSync(join(SOURCE, 'package.json'), 'utf8')) as {
    readonly dependencies: Record<string, string>;
  };
  return dependencies;
}

/** Installs the packages unless they are cached, and returns the directory that contains their node_modules. */
export async function installPackages(place: Workplace, note: (text: string) => void): Promise<string> {
  const fingerprint = fingerprintOf(
    FILES.map((file) => join(SOURCE, file)),
    [process.versions.modules],
  );
  return madeOnce('embedded', fingerprint, async (folder) => {
    const npm = findProgram('npm');
    if (npm === undefined) throw new BenchError('cannot install the other stores: npm is not in PATH');
    note('installing the other stores');
    for (const file of FILES) copyFileSync(join(SOURCE, file), join(folder, file));
    try {
      await place.run(npm, ['ci', '--no-audit', '--no-fund'], { cwd: folder });
    } catch (error) {
      if (!(error instanceof ProcessFailed)) throw error;
      throw new BenchError(
        `cannot install the other stores; use --systems eraft,eraft-3 to run without them\n${error.message}`,
      );
    }
  });
}
