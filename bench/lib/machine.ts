// Describes the environment that the results depend on: the machine, its disk and the Node.js version.
import { closeSync, fdatasyncSync, openSync, readFileSync, realpathSync, rmSync, writeSync } from 'node:fs';
import { arch, cpus, release, totalmem, type } from 'node:os';
import { join } from 'node:path';

export interface Machine {
  readonly cpu: string;
  readonly cores: number;
  readonly memoryBytes: number;
  readonly kernel: string;
  readonly arch: string;
  readonly fileSystem: string;
  readonly node: string;
  /** Median milliseconds to write 4 KiB and call fdatasync, when overwriting existing blocks and when appending. */
  readonly fdatasyncMs: { readonly overwriting: number; readonly appending: number };
}

export function describeMachine(dir: string): Machine {
  return {
    cpu: cpus()[0]?.model.trim() || 'unknown',
    cores: cpus().length,
    memoryBytes: totalmem(),
    kernel: `${type()} ${release()}`,
    arch: arch(),
    fileSystem: fileSystemOf(dir),
    node: process.version,
    fdatasyncMs: measureFdatasync(dir),
  };
}

/** Returns the type of the file system that contains `dir` (ext4, xfs, tmpfs, ...), or 'unknown'. */
export function fileSystemOf(dir: string): string {
  try {
    return fileSystemFromMountInfo(readFileSync('/proc/self/mountinfo', 'utf8'), realpathSync(dir));
  } catch {
    return 'unknown';
  }
}

/**
 * @param mountInfo - The contents of /proc/self/mountinfo. The mount point is the fifth field of a line, and the file
 *   system type follows the `-` separator.
 */
export function fileSystemFromMountInfo(mountInfo: string, dir: string): string {
  let best = { mountPoint: '', type: 'unknown' };
  for (const line of mountInfo.split('\n')) {
    const [mountFields = '', fileSystemFields = ''] = line.split(' - ');
    const mountPoint = mountFields.split(' ')[4];
    if (mountPoint === undefined) continue;
    const containsDir = mountPoint === '/' || dir === mountPoint || dir.startsWith(`${mountPoint}/`);
    // A later mount on the same mount point hides the earlier one.
    if (containsDir && mountPoint.length >= best.mountPoint.length)
      best = { mountPoint, type: fileSystemFields.split(' ')[0] ?? 'unknown' };
  }
  return best.type;
}

const PROBE_BLOCK_BYTES = 4096;
const PROBE_WRITES = 200;

function measureFdatasync(dir: string): { overwriting: number; appending: number } {
  const path = join(dir, 'sync-probe');
  const block = Buffer.alloc(PROBE_BLOCK_BYTES, 1);
  const file = openSync(path, 'w');
  try {
    const runPass = (): number => {
      const durationsMs: number[] = [];
      for (let i = 0; i < PROBE_WRITES; i++) {
        const started = performance.now();
        writeSync(file, block, 0, block.length, i * block.length);
        fdatasyncSync(file);
        durationsMs.push(performance.now() - started);
      }
      const medianMs = durationsMs.sort((a, b) => a - b)[PROBE_WRITES / 2] ?? Number.NaN;
      return Math.round(medianMs * 1_000) / 1_000;
    };
    const appending = runPass();
    return { overwriting: runPass(), appending };
  } finally {
    closeSync(file);
    rmSync(path);
  }
}

/** Formats the machine description for the report header. */
export function renderMachine(machine: Machine): string {
  const { cpu, cores, memoryBytes, kernel, fileSystem, node, fdatasyncMs } = machine;
  const memory = `${Math.round(memoryBytes / 2 ** 30)} GiB`;
  const sync = `4 KiB write + fdatasync: ${fdatasyncMs.overwriting} ms overwriting, ${fdatasyncMs.appending} ms appending`;
  return `${cpu}, ${cores} cores, ${memory}, ${kernel}, Node ${node.slice(1)}\n${fileSystem}, ${sync}`;
}
