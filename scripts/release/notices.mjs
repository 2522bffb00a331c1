// Collects the licences of the code of others that eraft distributes: the crates and C libraries in the addon, and the
// npm packages that the build bundles. As a script, it writes them to the root of the clone, for `npm pack`.
import { writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { bundledComponents } from '../lib/bundles.mjs';
import { cargoPackages, Failure, run, runAsScript } from '../lib/commands.mjs';
import { componentOf, noticeSections, readNotice } from '../lib/licences.mjs';
import { ROOT } from '../lib/paths.mjs';
import { PLATFORMS } from './platforms.mjs';

export const NOTICES_FILE = 'THIRD-PARTY-NOTICES.txt';

/** The licences that require no more than a notice. A dependency with another licence stops the release. */
const PERMISSIVE = ['0BSD', 'Apache-2.0', 'BSD-2-Clause', 'BSD-3-Clause', 'ISC', 'MIT', 'Unlicense', 'Zlib'];

/**
 * The C and C++ libraries that crates contain, as name, licence, crate, and the file with the notice. RocksDB and
 * Zstandard also offer the GPL, which eraft does not choose.
 */
const VENDORED_LIBRARIES = [
  ['RocksDB', 'Apache-2.0', 'librocksdb-sys', 'rocksdb/LICENSE.Apache'],
  ['LevelDB, in RocksDB', 'BSD-3-Clause', 'librocksdb-sys', 'rocksdb/LICENSE.leveldb'],
  ['xxHash, in RocksDB', 'BSD-2-Clause', 'librocksdb-sys', 'rocksdb/util/xxhash.h'],
  ['LZ4', 'BSD-2-Clause', 'lz4-sys', 'liblz4/lib/LICENSE'],
  ['Zstandard', 'BSD-3-Clause', 'zstd-sys', 'zstd/LICENSE'],
  ['Lua', 'MIT', 'lua-src', 'lua-5.1.5/lua.h'],
];

const INTRODUCTION = `eraft contains the following software of others. Components with the same notice are listed together.

The addon also contains the Rust standard library (MIT OR Apache-2.0). Its release builds for Linux contain LLVM's
libc++, libc++abi and libunwind (Apache-2.0 WITH LLVM-exception) and Zig's compiler runtime (MIT, Copyright (c) Zig
contributors).`;

async function addonComponents() {
  const crates = (await cargoPackages()).map((crate) => ({ ...crate, dir: dirname(crate.manifest_path) }));
  const targets = PLATFORMS.map(({ triple }) => `--target=${triple}`);
  const args = ['tree', '--locked', '--package=eraft-binding', '--edges=normal,no-proc-macro', '--prefix=none'];
  const linked = new Set((await run('cargo', [...args, ...targets])).match(/^\S+ v\S+/gm));
  const libraries = VENDORED_LIBRARIES.map(([name, license, crate, file]) => {
    return { name, license, notices: [readNotice(join(crates.find((each) => each.name === crate).dir, file))] };
  });
  const isLinkedDependency = ({ name, version, source }) => source !== null && linked.has(`${name} v${version}`);
  return [...libraries, ...crates.filter(isLinkedDependency).map(componentOf)];
}

/**
 * Returns the text of the notices file.
 *
 * @param more - Further components, as `{ name, license, notices }`.
 * @throws {@link Failure} if a component has a licence that is not known to be permissive.
 */
export async function thirdPartyNotices(more = []) {
  const components = [...(await addonComponents()), ...bundledComponents(), ...more];
  for (const { name, license = 'none' } of components) {
    if (!license.split(/ OR | AND |\//).every((id) => PERMISSIVE.includes(id.replaceAll(/[()]/g, ''))))
      throw new Failure(`${name} has the licence '${license}'. Review it, and add it to scripts/release/notices.mjs`);
  }
  return `${[INTRODUCTION, ...noticeSections(components)].join(`\n\n${'='.repeat(120)}\n`)}\n`;
}

await runAsScript(import.meta, async () => writeFileSync(join(ROOT, NOTICES_FILE), await thirdPartyNotices()));
