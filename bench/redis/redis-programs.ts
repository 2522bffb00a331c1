// Finds the Redis binaries. If they are missing and the process runs as root, installs Debian's package.
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { findProgram } from '../lib/competitors.js';
import { BenchError } from '../lib/errors.js';
import type { Workplace } from '../lib/workplace.js';

export interface RedisPrograms {
  readonly server: string;
  readonly benchmark: string;
  readonly cli: string;
  readonly version: string;
}

const HOW = 'run as root: apt-get install redis-server redis-tools';

/** @throws BenchError if Redis is missing and cannot be installed. */
export async function findRedis(place: Workplace, note: (text: string) => void): Promise<RedisPrograms> {
  const found = present(place);
  if (found === undefined) await install(place, note);
  const programs = found ?? present(place);
  if (programs === undefined) throw new BenchError(`redis-server is still missing after the installation; ${HOW}`);
  const { stdout } = await place.run(programs.server, ['--version']);
  return { ...programs, version: /\bv=(\S+)/.exec(stdout)?.[1] ?? 'unknown' };
}

function present(place: Workplace): Omit<RedisPrograms, 'version'> | undefined {
  const [benchmark, cli] = [findProgram('redis-benchmark'), findProgram('redis-cli')];
  const server = findProgram('redis-server') ?? serverOfTools(place);
  if (benchmark === undefined || cli === undefined || server === undefined) return undefined;
  return { server, benchmark, cli };
}

/**
 * Obtains a server from the redis-tools package: redis-check-rdb is the same binary, and acts as the server if it is
 * invoked as redis-server. This avoids Debian's redis-server package, which would start a service.
 */
function serverOfTools(place: Workplace): string | undefined {
  const same = findProgram('redis-check-rdb');
  if (same === undefined) return undefined;
  const link = join(place.folder, 'redis-server');
  symlinkSync(same, link);
  return link;
}

async function install(place: Workplace, note: (text: string) => void): Promise<void> {
  const apt = findProgram('apt-get', ['/usr/bin']);
  if (apt === undefined) throw new BenchError('redis-server is missing, and apt-get is not available to install it');
  if (process.getuid?.() !== 0) throw new BenchError(`redis-server is missing; ${HOW}`);
  note('installing Redis: apt-get install redis-tools');
  const env = { ...process.env, DEBIAN_FRONTEND: 'noninteractive' };
  const args = ['install', '-y', '--no-install-recommends', 'redis-tools'];
  try {
    // The package index may be missing or outdated. On failure, update it and retry once.
    await place.run(apt, args, { env }).catch(async () => {
      await place.run(apt, ['update'], { env });
      await place.run(apt, args, { env });
    });
  } catch (error) {
    throw new BenchError(`redis-server is missing and cannot be installed: ${(error as Error).message}`);
  }
}
