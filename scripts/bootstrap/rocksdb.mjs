// Compiles RocksDB in a third of the time that its crate takes for it.
//
// The crate compiles 343 files one by one, and most of that time goes into reading the same headers again. Here files that
// stand side by side are joined and compiled together (a "unity build", which RocksDB's own makefile knows, too), with the
// flags of the crate's build script. The crate then links the result: `ROCKSDB_LIB_DIR` and `ROCKSDB_STATIC`, set in
// paths.mjs. Whatever goes wrong here costs time alone: the crate compiles RocksDB by itself then.
import { mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { availableParallelism, freemem } from 'node:os';
import { dirname, join } from 'node:path';
import { cargoEnvironment, ROCKSDB, ROCKSDB_LIBRARY, ROOT } from './paths.mjs';
import { CommandFailed, run } from './run.mjs';

/** Bytes of source in one joined file. Each reads the same headers, for 5 s, and needs up to `UNIT_MEMORY`. */
const UNIT_BYTES = 750_000;
const UNIT_MEMORY = 1.7 * 1024 ** 3;

/**
 * How files are compiled, by what runs in them. The first row that matches counts.
 *
 * - hot: the way of each read and write, as the crate compiles it. GCC limits by how much inlining may let one unit grow, so
 *   that less is inlined in a joined file; `large-unit-insns` lifts that limit.
 * - cold: never runs here, or once at opening. Optimizing it takes a third of the time and gains nothing.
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

/** The flags of the crate's build script, on the platforms that `npm start` supports; warnings are not ours to read. */
function flags({ rocksdb, lz4, zstd }) {
  const platform =
    process.platform === 'darwin'
      ? ['OS_MACOSX']
      : [
          'OS_LINUX',
          'ROCKSDB_SCHED_GETCPU_PRESENT',
          'ROCKSDB_AUXV_GETAUXVAL_PRESENT',
          'ROCKSDB_FALLOCATE_PRESENT',
          'ROCKSDB_RANGESYNC_PRESENT',
        ];
  const defines = [
    'NDEBUG=1',
    'NPERF_CONTEXT', // counters that nobody reads, at the cost of a thread-local look-up in each comparison of keys
    'LZ4=1',
    'ZSTD=1',
    'HAVE_ALIGNED_NEW',
    'HAVE_UINT128_EXTENSION',
    'ROCKSDB_PLATFORM_POSIX',
    'ROCKSDB_LIB_IO_POSIX',
    ...platform,
  ];
  const folders = [join(rocksdb, 'rocksdb/include'), join(rocksdb, 'rocksdb'), rocksdb, lz4, zstd];
  return [
    '-ffunction-sections',
    '-fdata-sections',
    '-fPIC',
    '-std=c++20',
    ...(process.arch === 'x64' ? ['-msse2'] : []),
    '-w',
    '-include',
    'cstdint',
    ...defines.map((name) => `-D${name}`),
    ...folders.map((folder) => `-I${folder}`),
  ];
}

/** Where cargo keeps the sources of RocksDB and of the two compressions that it uses. */
async function sourceFolders() {
  const args = ['metadata', '--format-version', '1', '--locked'];
  const output = await run('cargo', args, { cwd: ROOT, env: cargoEnvironment() });
  const metadata = JSON.parse(output.slice(output.indexOf('{"')));
  const folder = (name) => dirname(metadata.packages.find((each) => each.name === name).manifest_path);
  return {
    rocksdb: folder('librocksdb-sys'),
    lz4: join(folder('lz4-sys'), 'liblz4/lib'),
    zstd: join(folder('zstd-sys'), 'zstd/lib'),
  };
}

/** Joins neighbours of a kind up to `UNIT_BYTES`; the largest unit comes first, so that no processor ends with it alone. */
function planUnits(crate) {
  const listed = readFileSync(join(crate, 'rocksdb_lib_sources.txt'), 'utf8').trim().split('\n');
  const files = listed.map((name) => name.trim()).filter((name) => name !== 'util/build_version.cc');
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

/**
 * Makes librocksdb.a of the version in Cargo.lock, if it is not there yet.
 *
 * @param detail - told how far it is
 * @throws CommandFailed when the compiler refuses; the crate can still compile RocksDB in its own way
 */
export async function compileRocksdb(detail) {
  const folders = await sourceFolders();
  const units = planUnits(folders.rocksdb);
  const work = join(ROCKSDB, 'work');
  rmSync(work, { recursive: true, force: true });
  mkdirSync(work, { recursive: true });
  const compiler = process.env.CXX || 'c++';
  const common = flags(folders);
  const objects = units.map((_, i) => join(work, `unit-${i}.o`));
  let next = 0;
  let done = 0;
  const compileNext = async () => {
    while (next < units.length) {
      const i = next;
      next += 1;
      const source = join(work, `unit-${i}.cc`);
      writeFileSync(source, units[i].files.map((file) => `#include "${file}"\n`).join(''));
      await run(compiler, [...units[i].flags, ...common, '-c', source, '-o', objects[i]], { cwd: work });
      done += 1;
      detail(`RocksDB ${done}/${units.length}`);
    }
  };
  const jobs = Math.max(1, Math.min(availableParallelism(), Math.floor(freemem() / UNIT_MEMORY)));
  try {
    await Promise.all(Array.from({ length: jobs }, compileNext));
    const library = join(work, 'librocksdb.a');
    await run('ar', ['crs', library, ...objects], { cwd: work });
    renameSync(library, ROCKSDB_LIBRARY);
  } catch (error) {
    next = units.length; // the other jobs end with the file that they are at
    throw error instanceof CommandFailed ? error : new CommandFailed('RocksDB', String(error), '');
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}
