// Finds the Redis binaries. If they are missing and the process runs as root, installs Debian's package.
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { findProgram } from '../lib/competitors.js';
import { BenchError } from '../lib/errors.js';
import type { Workspace } from '../lib/workspace.js';

export interface RedisPrograms {
  readonly server: string;
  readonly benchmark: string;
  readonly cli: string;
  readonly version: string;
}

const INSTALL_HINT = 'run as root: apt-get install redis-server redis-tools';

/** @throws BenchError if Redis is missing and cannot be installed. */
export async function findRedis(workspace: Workspace, logProgress: (text: string) => void): Promise<RedisPrograms> {
  const found = findInstalled(workspace);
  if (found === undefined) await install(workspace, logProgress);
  const programs = found ?? findInstalled(workspace);
  if (programs === undefined)
    throw new BenchError(`redis-server is still missing after the installation; ${INSTALL_HINT}`);
  const { stdout } = await workspace.run(programs.server, ['--version']);
  return { ...programs, version: /\bv=(\S+)/.exec(stdout)?.[1] ?? 'unknown' };
}

function findInstalled(workspace: Workspace): Omit<RedisPrograms, 'version'> | undefined {
  const [benchmark, cli] = [findProgram('redis-benchmark'), findProgram('redis-cli')];
  const server = findProgram('redis-server') ?? linkServerFromTools(workspace);
  if (benchmark === undefined || cli === undefined || server === undefined) return undefined;
  return { server, benchmark, cli };
}

/**
 * Obtains a server from the redis-tools package: redis-check-rdb is the same binary, and acts as the server if it is
 * invoked as redis-server. This avoids Debian's redis-server package, which would start a service.
 */
function linkServerFromTools(workspace: Workspace): string | undefined {
  const checkRdb = findProgram('redis-check-rdb');
  if (checkRdb === undefined) return undefined;
  const link = join(workspace.dir, 'redis-server');
  symlinkSync(checkRdb, link);
  return link;
}

async function install(workspace: Workspace, logProgress: (text: string) => void): Promise<void> {
  const apt = findProgram('apt-get', ['/usr/bin']);
  if (apt === undefined) throw new BenchError('redis-server is missing, and apt-get is not available to install it');
  if (process.getuid?.() !== 0) throw new BenchError(`redis-server is missing; ${INSTALL_HINT}`);
  logProgress('installing Redis: apt-get install redis-tools');
  const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive' };
  const args = ['install', '-y', '--no-install-recommends', 'redis-tools'];
  try {
    // The package index may be missing or outdated. On failure, update it and retry once.
    await workspace.run(apt, args, { env }).catch(async () => {
      await workspace.run(apt, ['update'], { env });
      await workspace.run(apt, args, { env });
    });
  } catch (error) {
    throw new BenchError(`redis-server is missing and cannot be installed: ${(error as Error).message}`);
  }
}
