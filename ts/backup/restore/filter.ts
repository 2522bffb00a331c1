// Downloads only a key range of a chain of backups. The result is a valid chain, with the same headers.
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { KeyRange } from '../../base/key-range.js';
import { callNative, loadAddon } from '../../storage/native.js';
import { toFileError } from '../target/directory-target.js';
import type { BackupFiles } from './source.js';

export interface FilteredChain {
  /** The full backup, and then the incremental backups. Undefined if they would have exceeded `bytesMax`. */
  readonly paths: readonly string[] | undefined;
  /** Keys of the range in any order, `SAMPLES_PER_LIMIT` for each `bytesMax` of its data. */
  readonly samples: Buffer[];
  /** The user table at the end of the chain. */
  readonly users: Uint8Array | undefined;
}

/** How many keys are sampled per `bytesMax` of data. The number of samples thus also measures the data. */
export const SAMPLES_PER_LIMIT = 256;

/**
 * Reads and verifies all files, and writes the rows in `range` to `dir`.
 *
 * @param bytesMax - Once the uncompressed rows exceed about this size, the rest is only sampled.
 */
export async function filterChain(
  files: BackupFiles,
  { first, end }: KeyRange,
  dir: string,
  bytesMax = Number.MAX_SAFE_INTEGER,
): Promise<FilteredChain> {
  const sampleBytes = Math.ceil(bytesMax / SAMPLES_PER_LIMIT);
  const samples: Buffer[] = [];
  const fits = (): boolean => samples.length <= SAMPLES_PER_LIMIT;
  let users: Uint8Array | undefined;
  async function* filterFile(name: string, file: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    // With a random start, files that are smaller than `sampleBytes` also get their share of the samples.
    const sampleOffset = Math.floor(Math.random() * sampleBytes);
    const filter = new (loadAddon().BackupFilter)(name, first, end, sampleBytes, sampleOffset);
    for await (const chunk of file) {
      const output = callNative(() => filter.push(chunk));
      for (const key of filter.takeSamples()) samples.push(key);
      if (output.length > 0 && fits()) yield output;
    }
    const fileUsers = callNative(() => filter.finish());
    if (name === files.names.at(-1)) users = fileUsers ?? undefined;
  }
  await files
    .readEach((name, file) => writeFile(join(dir, name), filterFile(name, file), { mode: 0o600 }))
    .catch((error) => {
      throw toFileError(`download the backup to ${dir}`, error);
    });
  return { paths: fits() ? files.names.map((name) => join(dir, name)) : undefined, samples, users };
}
