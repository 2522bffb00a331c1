// Caches competitors and older builds of eraft. Each is built or installed once in the user's cache directory, which
// all clones of the repository share.
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { dirname, join } from 'node:path';

const COMPLETE_MARKER = '.complete';

export function cacheDir(): string {
  const { ERAFT_CACHE, XDG_CACHE_HOME } = process.env;
  return join(ERAFT_CACHE || join(XDG_CACHE_HOME || join(homedir(), '.cache'), 'eraft'), 'bench');
}

/** Returns a hash of the files' contents, `extraInputs`, the platform and the CPU architecture. */
export function fingerprintOf(files: readonly string[], extraInputs: readonly string[] = []): string {
  const hash = createHash('sha256').update(JSON.stringify([process.platform, process.arch, ...extraInputs]));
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
export async function cachedBuild(
  name: string,
  fingerprint: string,
  build: (dir: string) => Promise<void>,
): Promise<string> {
  const dir = join(cacheDir(), `${name}-${fingerprint}`);
  if (existsSync(join(dir, COMPLETE_MARKER))) return dir;
  const stagingDir = `${dir}.${randomBytes(4).toString('hex')}`;
  mkdirSync(dirname(dir), { recursive: true });
  mkdirSync(stagingDir);
  const removeStagingDir = (): void => rmSync(stagingDir, { recursive: true, force: true });
  process.once('exit', removeStagingDir);
  try {
    await build(stagingDir);
    writeFileSync(join(stagingDir, COMPLETE_MARKER), '');
    renameSync(stagingDir, dir);
  } catch (error) {
    if (!existsSync(join(dir, COMPLETE_MARKER))) throw error;
  } finally {
    process.removeListener('exit', removeStagingDir);
    removeStagingDir();
  }
  return dir;
}
