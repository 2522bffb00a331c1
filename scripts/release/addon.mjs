// `npm run release:addon -- PLATFORM...` builds addons for distribution into build/release, with the napi-rs CLI.
//
// The addon of `npm run build` needs a glibc and a libstdc++ as new as those of the machine that built it. These addons
// are compiled with Zig instead, which can target an old glibc, musl and other processors, and which links the C++
// library statically. Only a Mac that builds for macOS uses its own compiler.
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Failure, run, runAsScript, runPackage, succeeds } from '../lib/commands.mjs';
import { TARGET } from '../lib/paths.mjs';
import { buildRocksdb } from '../lib/rocksdb.mjs';
import { GLIBC_MIN, HOST, MACOS_MIN, platformNamed, RELEASE } from './platforms.mjs';

const ZIG = ['python3', '-m', 'ziglang'];

const usesZig = ({ os }) => os !== 'darwin' || process.platform !== 'darwin';
const glibcSuffix = ({ libc }) => (libc === 'gnu' ? `.${GLIBC_MIN}` : '');

/** Returns the toolchain that compiles RocksDB for a platform. */
async function toolchainFor(platform) {
  const { os, arch, libc, triple } = platform;
  if (!usesZig(platform)) {
    const target = `${arch === 'x64' ? 'x86_64' : arch}-apple-macos${MACOS_MIN}`;
    return { name: target, os, arch, compiler: ['c++', '-target', target], archiver: ['ar'] };
  }
  if (!succeeds(`${ZIG.join(' ')} version && cargo-zigbuild --version`))
    throw new Failure('Zig or cargo-zigbuild is missing. Run: pip install -r scripts/release/requirements.txt');
  const system = os === 'darwin' ? `macos.${MACOS_MIN}` : `linux-${libc}${glibcSuffix(platform)}`;
  const target = `${triple.split('-')[0]}-${system}`;
  const version = (await run(ZIG[0], [...ZIG.slice(1), 'version'])).trim();
  const compiler = [...ZIG, 'c++', '-target', target, '-g0', '-fno-sanitize=undefined'];
  return { name: `zig-${version}-${target}`, os, arch, compiler, archiver: [...ZIG, 'ar'] };
}

async function buildAddon(platform) {
  const toolchain = await toolchainFor(platform);
  await run('rustup', ['target', 'add', platform.triple]);
  const env = {
    ROCKSDB_LIB_DIR: await buildRocksdb(toolchain),
    ROCKSDB_STATIC: '1',
    MACOSX_DEPLOYMENT_TARGET: MACOS_MIN,
    CARGO_TARGET_DIR: join(TARGET, 'cross'),
  };
  const output = join(env.CARGO_TARGET_DIR, platform.name);
  const args = [
    ...['build', '--release', '--platform', '--no-js', '--package', 'eraft-binding', '--output-dir', output],
    ...['--target', platform.triple + glibcSuffix(platform), ...(usesZig(platform) ? ['--cross-compile'] : [])],
  ];
  await runPackage('napi', [...args, '--', '--locked'], { env, show: true });
  cpSync(join(output, platform.addon), join(RELEASE, platform.addon));
  process.stdout.write(`${join(RELEASE, platform.addon)}\n`);
}

await runAsScript(import.meta, async (args) => {
  const { positionals } = parseArgs({ args, allowPositionals: true });
  for (const platform of positionals.length > 0 ? positionals.map(platformNamed) : [HOST]) await buildAddon(platform);
});
