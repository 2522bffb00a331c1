// Compiles RocksDB once per user, in a third of the time that its crate takes.
//
// The crate compiles 343 files one by one, and spends most of that time parsing the same headers. This unity build
// joins neighbouring files and compiles them with the flags of the crate's build script. The crate then links the
// result.
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { availableParallelism, freemem } from 'node:os';
import { dirname, join } from 'node:path';
import { cargoPackages, Failure, forEachConcurrently, run } from './commands.mjs';
import { CACHE, ROOT } from './paths.mjs';

/** Bytes of source in one compilation unit. Each unit spends 5 s on the headers, and needs up to `UNIT_MEMORY`. */
const UNIT_BYTES = 750_000;
const UNIT_MEMORY = 1.7 * 1024 ** 3;

/** The compiler of this machine. The toolchains of a release have the same fields, and a `name` for the cache. */
const HOST_TOOLCHAIN = {
  os: process.platform,
  arch: process.arch,
  compiler: [process.env.CXX || 'c++'],
  archiver: ['ar'],
};

/**
 * The optimization level for each kind of file. The first entry that matches applies.
 *
 * - Code on the path of every read and write gets -O3, as in the crate. GCC limits how much inlining may grow a unit,
 *   which would hurt a joined file; `large-unit-insns` lifts that limit.
 * - Code that eraft never runs, or runs only when it opens a store, gets -O1.
 */
const KINDS = [
  {
    flags: ['-O3', ...(process.platform === 'linux' ? ['--param=large-unit-insns=10000000'] : [])],
    files:
      /^(cache|memory|memtable)\/|^db\/(compaction\/compaction_iterator|db_impl\/db_impl_write|db_iter|dbformat|lookup_key|memtable|merge_helper|write_batch|write_thread)\.cc|^table\/(block_based\/(block|data_block|index_|full_filter|filter_)|merging_iterator|format|iterator)|^util\/(bloom|coding|comparator|crc32c|hash|xxhash)/,
  },
  {
    flags: ['-O1'],
    files:
      /^(logging|monitoring|options|test_util|tools|trace_replay|utilities)\/|^db\/(blob|c\.cc)|_(follower|readonly|secondary)\.cc/,
  },
  { flags: ['-O2'], files: /./ },
];

/**
 * Features that eraft does not use: RocksDB's own transactions, backups, BlobDB and tools. Only functions of the C API
 * that the linker discards refer to them, so a local build on Linux does not compile them. A use of one of them makes
 * the addon fail to load, with the name of the missing symbol.
 */
const UNUSED_FILES =
  /^(tools\/|test_util\/transaction)|_follower\.cc|^utilities\/(agg_merge|backup|blob_db|cache_dump|debug|env_mirror|fault_injection|leveldb|memory|option_change|options|persistent_cache|secondary_index|simulator_cache|sorted_run|transactions\/(?!snapshot_checker))/;

const isCompiled = (file, toolchain) =>
  toolchain !== HOST_TOOLCHAIN || toolchain.os !== 'linux' || !UNUSED_FILES.test(file);

/** The flags of the crate's build script for Linux and macOS, with warnings turned off and two more defines. */
function flags({ os, arch }, { rocksdb, lz4, zstd }) {
  const platform =
    os === 'darwin'
      ? ['OS_MACOSX', 'HAVE_FULLFSYNC'] // a plain fsync on macOS does not flush the drive's cache
      : [
          'OS_LINUX',
          'ROCKSDB_SCHED_GETCPU_PRESENT',
          'ROCKSDB_AUXV_GETAUXVAL_PRESENT',
          'ROCKSDB_FALLOCATE_PRESENT',
          'ROCKSDB_RANGESYNC_PRESENT',
        ];
  const defines = [
    'NDEBUG=1',
    'NPERF_CONTEXT', // disables unused counters, which cost a thread-local lookup in each key comparison
    'LZ4=1',
    'ZSTD=1',
    'HAVE_ALIGNED_NEW',
    'HAVE_UINT128_EXTENSION',
    'ROCKSDB_PLATFORM_POSIX',
    'ROCKSDB_LIB_IO_POSIX',
    ...platform,
  ];
  const includeDirs = [join(rocksdb, 'rocksdb/include'), join(rocksdb, 'rocksdb'), rocksdb, lz4, zstd];
  return [
    '-ffunction-sections',
    '-fdata-sections',
    '-fPIC',
    '-std=c++20',
    ...(arch === 'x64' ? ['-msse2'] : []),
    ...(os === 'darwin' ? ['-fno-c++-static-destructors'] : []), // see static_destructors.rs
    '-w',
    '-include',
    'cstdint',
    ...defines.map((name) => `-D${name}`),
    ...includeDirs.map((dir) => `-I${dir}`),
  ];
}

/** Where cargo keeps the sources of RocksDB and of the compression libraries that it uses. */
async function sourceDirectories() {
  const crates = await cargoPackages();
  const crateDir = (name) => dirname(crates.find((each) => each.name === name).manifest_path);
  return {
    rocksdb: crateDir('librocksdb-sys'),
    lz4: join(crateDir('lz4-sys'), 'liblz4/lib'),
    zstd: join(crateDir('zstd-sys'), 'zstd/lib'),
  };
}

/**
 * Joins neighbouring files of the same kind up to `UNIT_BYTES`. The largest units come first, to keep all cores busy.
 */
function planUnits(crate, toolchain) {
  const listed = readFileSync(join(crate, 'rocksdb_lib_sources.txt'), 'utf8').trim().split('\n');
  const files = listed
    .map((name) => name.trim())
    .filter((name) => name !== 'util/build_version.cc' && isCompiled(name, toolchain));
  const units = [{ files: ['../build_version.cc'], bytes: 0, flags: [] }];
  const open = new Map(KINDS.map((kind) => [kind, null]));
  for (const file of files) {
    const { size } = statSync(join(crate, 'rocksdb', file));
    const kind = KINDS.find((each) => each.files.test(file));
    let unit = open.get(kind);
    if (unit === null || unit.bytes + size > UNIT_BYTES) {
      unit = { files: [], bytes: 0, flags: kind.flags };
      open.set(kind, unit);
      units.push(unit);
    }
    unit.files.push(file);
    unit.bytes += size;
  }
  return units.sort((a, b) => b.bytes - a.bytes);
}

async function compile(library, toolchain) {
  const sources = await sourceDirectories();
  const units = planUnits(sources.rocksdb, toolchain);
  mkdirSync(dirname(library), { recursive: true });
  const cwd = mkdtempSync(join(dirname(library), 'work-')); // another clone may be compiling at the same time
  process.on('exit', () => rmSync(cwd, { recursive: true, force: true }));
  const jobs = Math.max(1, Math.min(availableParallelism(), Math.floor(freemem() / UNIT_MEMORY)));
  const runTool = ([program, ...args]) => run(program, args, { cwd });
  try {
    await forEachConcurrently(units.entries(), jobs, async ([i, unit]) => {
      process.stderr.write(`   Compiling RocksDB, part ${i + 1} of ${units.length}\n`);
      writeFileSync(join(cwd, `${i}.cc`), unit.files.map((file) => `#include "${file}"\n`).join(''));
      await runTool([
        ...toolchain.compiler,
        ...unit.flags,
        ...flags(toolchain, sources),
        '-c',
        `${i}.cc`,
        '-o',
        `${i}.o`,
      ]);
    });
    await runTool([...toolchain.archiver, 'crs', 'librocksdb.a', ...units.map((_, i) => `${i}.o`)]);
    renameSync(join(cwd, 'librocksdb.a'), library);
  } catch (error) {
    throw new Failure(
      `${error.message}\nSet ROCKSDB_COMPILE=1 to let the crate compile RocksDB, which is slower.`,
      error.output,
    );
  }
}

/** Returns the directory of librocksdb.a for the version in Cargo.lock, after compiling it if the cache lacks it. */
export async function buildRocksdb(toolchain = HOST_TOOLCHAIN) {
  const [, version] = /"librocksdb-sys"\nversion = "(.+)"/.exec(readFileSync(join(ROOT, 'Cargo.lock'), 'utf8'));
  const recipe = [
    flags(toolchain, { rocksdb: '', lz4: '', zstd: '' }),
    KINDS.map((kind) => [kind.flags, kind.files.source]),
    UNUSED_FILES.source,
  ];
  const hash = createHash('sha256').update(JSON.stringify(recipe)).digest('hex').slice(0, 8);
  const library = join(CACHE, 'rocksdb', `${version}-${hash}`, toolchain.name ?? '', 'librocksdb.a');
  if (!existsSync(library)) {
    process.stderr.write('The first build compiles RocksDB: about 5 minutes on two cores, once per user.\n');
    await compile(library, toolchain);
  }
  return dirname(library);
}
