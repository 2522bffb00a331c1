// Samples the memory of processes and the disk usage of a directory during a soak run.
import { lstatSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { BenchError } from '../lib/errors.js';
import { rssBytesOf } from '../lib/processes.js';
import { median } from '../lib/rounds.js';

const SAMPLE_MS = 2_000;
const BLOCK_BYTES = 512; // The unit of st_blocks, regardless of the file system's block size.

/** Returns the bytes allocated to all files under `dir`. It tolerates files that are deleted during the scan. */
export function diskBytesOf(dir: string): number {
  let bytes = 0;
  for (const entry of readdirSync(dir, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue;
    bytes += (lstatSync(join(entry.parentPath, entry.name), { throwIfNoEntry: false })?.blocks ?? 0) * BLOCK_BYTES;
  }
  return bytes;
}

export interface ResourceUsage {
  /** The median resident set size during a period, by process name. */
  readonly rssBytes: Readonly<Record<string, number>>;
  readonly diskBytes: number;
}

/** Takes a sample every `SAMPLE_MS` until it is stopped. */
export class ResourceSampler {
  readonly #pids: Readonly<Record<string, number>>;
  readonly #dir: string;
  readonly #timer: NodeJS.Timeout;
  #rssSamples = new Map<string, number[]>();
  #diskSamples: number[] = [];
  #error: unknown;

  /**
   * @param pids - The processes to sample, by name.
   * @param dir - The directory whose disk usage is sampled.
   */
  constructor(pids: Readonly<Record<string, number>>, dir: string) {
    this.#pids = pids;
    this.#dir = dir;
    this.#timer = setInterval(() => this.#trySample(), SAMPLE_MS);
  }

  /**
   * Returns the medians of the samples since the previous call.
   *
   * @throws BenchError if a process has exited.
   */
  takeMedians(): ResourceUsage {
    this.#trySample();
    if (this.#error !== undefined) throw this.#error;
    const rssBytes = Object.fromEntries([...this.#rssSamples].map(([name, values]) => [name, median(values)]));
    const diskBytes = median(this.#diskSamples);
    this.#rssSamples = new Map();
    this.#diskSamples = [];
    return { rssBytes, diskBytes };
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #trySample(): void {
    try {
      this.#sample();
    } catch (error) {
      this.#error ??= error;
    }
  }

  #sample(): void {
    for (const [name, pid] of Object.entries(this.#pids)) {
      const values = this.#rssSamples.get(name) ?? [];
      values.push(rssOf(name, pid));
      this.#rssSamples.set(name, values);
    }
    this.#diskSamples.push(diskBytesOf(this.#dir));
  }
}

function rssOf(name: string, pid: number): number {
  let bytes = Number.NaN;
  try {
    bytes = rssBytesOf(pid);
  } catch {
    // Reported by the error below.
  }
  if (Number.isNaN(bytes)) throw new BenchError(`${name} (process ${pid}) has exited`);
  return bytes;
}
