// Finds the programs of other projects that the scenarios run.
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { cacheDir } from './cache.js';
import { BenchError } from './errors.js';
import type { Workspace } from './workspace.js';

const VALKEY = 'valkey-server=9.1.0';
/** The conda-forge package of each program. */
const PACKAGES = {
  'valkey-server': VALKEY,
  'valkey-benchmark': VALKEY,
  'redis-server': 'redis-server=7.2.11',
  wrk: 'wrk=4.2.0',
} as const;

/** Searches PATH and then `extraDirs` for a program. Returns its path, or undefined if it is not found. */
export function findProgram(name: string, extraDirs: readonly string[] = []): string | undefined {
  const dirs = [...(process.env.PATH ?? '').split(':'), ...extraDirs];
  return dirs.map((dir) => join(dir, name)).find((path) => existsSync(path));
}

/**
 * Returns the path of a program. If PATH lacks it, micromamba installs it into the cache directory.
 *
 * @throws BenchError if both the program and micromamba are missing.
 */
export async function requireProgram(name: keyof typeof PACKAGES, workspace: Workspace): Promise<string> {
  const prefix = join(cacheDir(), PACKAGES[name].replace('=', '-'));
  const found = findProgram(name, [join(prefix, 'bin')]);
  if (found !== undefined) return found;
  const micromamba = findProgram('micromamba');
  if (micromamba === undefined)
    throw new BenchError(`${name} is not in PATH. Install it, or install micromamba, which can then download it`);
  await workspace.run(micromamba, ['create', '-qy', '-p', prefix, '-c', 'conda-forge', PACKAGES[name]]);
  return join(prefix, 'bin', name);
}
