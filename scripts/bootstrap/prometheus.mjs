// Prometheus and promtool for the tests. Debian's packages are unpacked, not installed: that would start a service, now and at each boot.
import { existsSync, mkdirSync, mkdtempSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { PROGRAMS } from './paths.mjs';
import { probe, run } from './run.mjs';

const NAMES = ['prometheus', 'promtool'];

export async function hasPrometheus() {
  const env = { ...process.env, PATH: `${process.env.PATH}:${PROGRAMS}` };
  const versions = await Promise.all(NAMES.map((name) => probe(name, ['--version'], { env })));
  return !versions.includes(undefined);
}

async function unpack(name, cwd) {
  const download = () => run('apt-get', ['download', name], { cwd });
  await download().catch(() => run('apt-get', ['update']).then(download));
  const file = readdirSync(cwd).find((each) => each.startsWith(`${name}_`));
  await run('dpkg-deb', ['--extract', file, '.'], { cwd });
}

/** Needs no root, unless the list of packages is missing or old. */
export async function unpackPrometheus(progress) {
  if (!existsSync('/usr/bin/apt-get') || (await hasPrometheus())) return;
  await progress.step('apt-get download prometheus', async () => {
    mkdirSync(PROGRAMS, { recursive: true });
    const cwd = mkdtempSync(join(PROGRAMS, '.unpack-'));
    try {
      for (const name of NAMES) {
        const program = join(cwd, 'usr/bin', name);
        if (!existsSync(program)) await unpack(name, cwd); // in Debian 12, the first package has both
        renameSync(program, join(PROGRAMS, name));
      }
    } finally {
      rmSync(cwd, { recursive: true, force: true });
    }
  });
}
