// Installs the other stores, which bench/embedded/package.json lists, into the cache directory.
import { copyFileSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { cachedBuild, findProgram, fingerprintOf } from '../lib/competitors.js';
import { BenchError } from '../lib/errors.js';
import { ProcessError } from '../lib/processes.js';
import type { Workspace } from '../lib/workspace.js';

/** The bench/embedded source directory. The compiled file runs from build/bench/embedded. */
const SOURCE_DIR = fileURLToPath(new URL('../../../bench/embedded/', import.meta.url));
const MANIFEST_FILES = ['package.json', 'package-lock.json'];

/** Returns the pinned version of each package, by name. */
export function packageVersions(): Record<string, string> {
  const { dependencies } = JSON.parse(readFileSync(join(SOURCE_DIR, 'package.json'), 'utf8')) as {
    readonly dependencies: Record<string, string>;
  };
  return dependencies;
}

/** Installs the packages unless they are cached, and returns the directory that contains their node_modules. */
export async function installPackages(workspace: Workspace, logProgress: (text: string) => void): Promise<string> {
  const fingerprint = fingerprintOf(
    MANIFEST_FILES.map((file) => join(SOURCE_DIR, file)),
    [process.versions.modules],
  );
  return cachedBuild('embedded', fingerprint, async (dir) => {
    const npm = findProgram('npm');
    if (npm === undefined) throw new BenchError('cannot install the other stores: npm is not in PATH');
    logProgress('installing the other stores');
    for (const file of MANIFEST_FILES) copyFileSync(join(SOURCE_DIR, file), join(dir, file));
    try {
      await workspace.run(npm, ['ci', '--no-audit', '--no-fund'], { cwd: dir });
    } catch (error) {
      if (!(error instanceof ProcessError)) throw error;
      throw new BenchError(
        `cannot install the other stores; use --systems eraft,eraft-3 to run without them\n${error.message}`,
      );
    }
  });
}
