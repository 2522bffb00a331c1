// Finds and caches the systems that eraft is compared with. Each is built or installed once in the user's cache
// directory, which all clones of the repository share.
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { dirname, join } from 'node:path';

const STAMP = '.complete';

export function cacheFolder(): string {
  const { ERAFT_CACHE, XDG_CACHE_HOME } = process.env;
  return join(ERAFT_CACHE || join(XDG_CACHE_HOME || join(homedir(), '.cache'), 'eraft'), 'bench');
}

/** Returns a hash of the files' contents, `extraInputs`, the platform and the CPU architecture. */
export function fingerprintOf(files: readonly string[], more: readonly string[] = []): string {
  const hash = createHash('sha256').update(JSON.stringify([process.platform, process.arch, ...more]));
  for (const file of files) hash.update(readFileSync(file)).update('\0');
  return hash.digest('hex').slice(0, 16);
}

/**
 * Returns the cache directory of a build, and runs the build first if it is not cached.
 *
 * Claim:   the returned directory is complete.
 * Why:     the build runs in a staging directory, which is renamed on success. If two processes build concurrently, the
 *          first rename wins.
 *
 * @param fingerprint - A hash of all build inputs. Each fingerprint has its own directory.
 * @param build - Fills the empty directory that it receives.
 */
export async function madeOnce(
  name: string,
  fingerprint: string,
  make: (folder: string) => Promise<void>,
): Promise<string> {
  const folder = join(cacheFolder(), `${name}-${fingerprint}`);
  if (existsSync(join(folder, STAMP))) return folder;
  const aside = `${folder}.${randomBytes(4).toString('hex')}`;
  mkdirSync(dirname(folder), { recursive: true });
  mkdirSync(aside);
  try {
    await make(aside);
    writeFileSync(join(aside, STAMP), '');
    renameSync(aside, folder);
  } catch (error) {
    if (!existsSync(join(folder, STAMP))) throw error;
  } finally {
    rmSync(aside, { recursive: true, force: true });
  }
  return folder;
}

/** Searches PATH and then `extraDirs` for a program. Returns its path, or undefined if it is not found. */
export function findProgram(name: string, more: readonly string[] = []): string | undefined {
  const folders = [...(process.env.PATH ?? '').split(':'), ...more];
  return folders.map((folder) => join(folder, name)).find((path) => existsSync(path));
}
