// Unpacks a key range of a backup into temporary stores. If TMPDIR has too little space for all of it, the range is
// divided into subranges, and the backup is read once more for each.
import { mkdir, rm, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { compareBytes } from '../../base/bytes.js';
import { formatBytes } from '../../base/format.js';
import type { KeyRange } from '../../base/key-range.js';
import { KiB, MiB } from '../../base/limits.js';
import { MEMORY_BYTES_MIN } from '../../base/memory-budget.js';
import { UsageError } from '../../cli/exit.js';
import type { KeyValue } from '../../client/key-value.js';
import { KeyValueClient } from '../../client/key-value-client.js';
import { LocalTransport } from '../../client/local-transport.js';
import { computeBootstrapId } from '../../kv/bootstrap-id.js';
import type { InspectedSnapshot } from '../../storage/offline-tools.js';
import { createDataDir } from './data-dir.js';
import { filterChain, SAMPLES_PER_LIMIT } from './filter.js';
import { type BackupFiles, inspectFile, type LocalChain } from './source.js';

/** One key range of a backup, unpacked into a temporary store. */
export interface Subrange {
  readonly range: KeyRange;
  readonly store: KeyValue;
  readonly isLast: boolean;
  /** The headers and the encoded user table of the whole backup, which are the same in every subrange. */
  readonly snapshots: readonly InspectedSnapshot[];
  readonly users: Uint8Array | undefined;
}

export interface SubrangeOptions {
  /** An existing directory. */
  readonly dir: string;
  /** How much of it may be used. Default: all that is free. */
  readonly spaceBytes: number | undefined;
  readonly keepRemainingTtls: boolean | undefined;
  /** Called before each step, with a description such as `reading subrange 2 of 5`. */
  readonly onStep: (step: string, readsFiles: boolean) => void;
  readonly notify: (line: string) => void;
}

const STORE_TIMEOUT_MS = 600_000;
/** The log and the other files of an empty store. */
const STORE_OVERHEAD_BYTES = 16 * MiB;
const STORE_LIMITS = { segmentBytes: 1 * MiB };
const FILE_OVERHEAD_BYTES = 4 * KiB;
/**
 * The space that a subrange may need, as a multiple of its size. It is on disk three times: as files, as a store, and
 * as the output of that store's compactions. The fourth copy is a margin.
 */
const COPIES_PER_SUBRANGE = 4;
const SUBRANGE_BYTES_MIN = 256 * KiB;
/** Subranges are planned at this fraction of their limit, because their sizes are only estimated from samples. */
const FILL_FRACTION = 0.9;

/**
 * Yields the subranges in key order. The store of each subrange is deleted when the next is requested. All
 * files are verified before the first subrange is yielded.
 */
export async function* unpackSubranges(
  files: BackupFiles,
  range: KeyRange,
  options: SubrangeOptions,
): AsyncGenerator<Subrange> {
  const { onStep } = options;
  const filesDir = join(options.dir, 'files');
  const dataDir = join(options.dir, 'data');
  const download = async (keys: KeyRange, bytesMax?: number) => {
    for (const dir of [filesDir, dataDir]) await rm(dir, { recursive: true, force: true });
    await mkdir(filesDir);
    return await filterChain(files, keys, filesDir, bytesMax);
  };
  onStep('reading the backup', /* readsFiles */ true);
  const firstPass = await download(range, await subrangeBytesMax(files, options));
  const ranges = firstPass.paths === undefined ? divide(range, firstPass.samples) : [range];
  if (ranges.length > 1)
    options.notify(
      `the backup will be read ${ranges.length} more times, once for each subrange. More space in TMPDIR makes fewer subranges`,
    );
  for (const [index, subrange] of ranges.entries()) {
    const name = ranges.length === 1 ? 'the keys' : `subrange ${index + 1} of ${ranges.length}`;
    onStep(`reading ${name}`, /* readsFiles */ true);
    const [full = '', ...increments] = firstPass.paths ?? (await download(subrange)).paths ?? [];
    onStep(`unpacking ${name}`, /* readsFiles */ false);
    const snapshots = await inspectFile(increments.at(-1) ?? full, files.names.at(-1));
    const { store, close } = await openStore({ full, increments, snapshots }, dataDir, options);
    try {
      await rm(filesDir, { recursive: true });
      onStep(`restoring ${name}`, /* readsFiles */ false);
      yield { range: subrange, store, isLast: index === ranges.length - 1, snapshots, users: firstPass.users };
    } finally {
      await close();
    }
  }
}

async function subrangeBytesMax({ names }: BackupFiles, { dir, spaceBytes }: SubrangeOptions): Promise<number> {
  const { bavail, bsize } = await statfs(dir);
  const availableBytes = Math.min(spaceBytes ?? Number.MAX_SAFE_INTEGER, bavail * bsize);
  const fixedBytes = STORE_OVERHEAD_BYTES + names.length * FILE_OVERHEAD_BYTES;
  const bytes = Math.floor((availableBytes - fixedBytes) / COPIES_PER_SUBRANGE);
  if (bytes >= SUBRANGE_BYTES_MIN) return bytes;
  throw new UsageError(
    'there is too little space for temporary files',
    `the restore needs at least ${formatBytes(fixedBytes + COPIES_PER_SUBRANGE * SUBRANGE_BYTES_MIN)}, and may use ${formatBytes(availableBytes)}`,
    'set TMPDIR to a directory with more space, or raise --temp-space',
  );
}

/** Divides a range into subranges with less than `subrangeBytesMax` of data each, unless one key has more. */
function divide(range: KeyRange, samples: Buffer[]): KeyRange[] {
  const samplesPerSubrange = Math.floor(FILL_FRACTION * SAMPLES_PER_LIMIT);
  const starts = [range.first];
  for (const [index, key] of samples.sort(compareBytes).entries())
    if (index > 0 && index % samplesPerSubrange === 0 && compareBytes(key, starts.at(-1) ?? key) > 0) starts.push(key);
  return starts.map((first, index) => ({ first, end: starts[index + 1] ?? range.end }));
}

async function openStore(backup: LocalChain, dir: string, { keepRemainingTtls }: SubrangeOptions) {
  const clusterName = 'restore';
  const destination = { dataDir: dir, id: 1, nodeIds: [1], bootstrapId: computeBootstrapId(clusterName, [1]) };
  await createDataDir(backup, destination, { keepRemainingTtls, isTemporary: true, limits: STORE_LIMITS });
  const { KvNode } = await import('../../kv/kv-node.js');
  // The temporary store is scanned once, so a large cache would only use memory.
  const node = await KvNode.open({ dir, clusterName, memoryBytes: MEMORY_BYTES_MIN, storage: STORE_LIMITS });
  const store = new KeyValueClient({ transport: new LocalTransport(node.service), timeoutMs: STORE_TIMEOUT_MS });
  return { store, close: () => store.close().finally(() => node.close()) };
}
