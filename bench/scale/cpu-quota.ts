// Limits the CPU time of processes with Linux control groups (cgroups), version 1 or 2. Each process gets a child of the
// benchmark's own cgroup, so any limits on the benchmark still apply to it.
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { BenchError } from '../lib/errors.js';

/**
 * A process that has used its quota is suspended until the period ends. With the kernel's default of 100 ms, a node
 * would resemble a machine that stalls, not a slow one.
 */
const PERIOD_MICROS = 20_000;

export interface Cgroup {
  readonly version: 1 | 2;
  readonly dir: string;
}

/**
 * Finds the cgroup that controls the CPU time of a process. Returns undefined if it is not mounted.
 *
 * @param memberships - The contents of /proc/PID/cgroup.
 * @param mountInfo - The contents of /proc/PID/mountinfo.
 */
export function findCpuCgroup(memberships: string, mountInfo: string): Cgroup | undefined {
  const pathInV1 = /^\d+:(?:\w+,)*cpu(?:,\w+)*:(.+)$/m.exec(memberships)?.[1];
  const path = pathInV1 ?? /^0::(.+)$/m.exec(memberships)?.[1];
  const version = pathInV1 === undefined ? 2 : 1;
  const fileSystem = version === 1 ? / - cgroup \S+ \S*\bcpu\b/ : / - cgroup2 /;
  const mount = mountInfo.split('\n').find((line) => fileSystem.test(line));
  const [root, mountPoint] = mount?.split(' ').slice(3) ?? [];
  if (path === undefined || root === undefined || mountPoint === undefined) return undefined;
  const subpath = relative(root, path);
  return subpath.startsWith('..') ? undefined : { version, dir: join(mountPoint, subpath) };
}

export class CpuQuota {
  readonly #undoSteps: (() => void)[] = [];

  /**
   * Limits each of these child processes to the fraction `cores` of a core, until `remove` or the benchmark's exit.
   *
   * @throws if this system or user cannot set quotas.
   */
  constructor(pids: readonly number[], cores: number) {
    const parent = findCpuCgroup(read('/proc/self/cgroup'), read('/proc/self/mountinfo'));
    if (parent === undefined) throw new BenchError('no cgroup file system with the cpu controller is mounted');
    // Runs before the workspace kills the processes, because a dying process cannot leave its cgroup.
    process.prependListener('exit', this.remove);
    try {
      if (parent.version === 2) this.#enableController(parent);
      for (const pid of pids) this.#limit(parent, pid, Math.round(cores * PERIOD_MICROS));
    } catch (error) {
      this.remove();
      throw error;
    }
  }

  readonly remove = (): void => {
    process.removeListener('exit', this.remove);
    for (const undo of this.#undoSteps.splice(0).reverse()) undo();
  };

  #enableController(parent: Cgroup): void {
    const file = join(parent.dir, 'cgroup.subtree_control');
    if (/\bcpu\b/.test(read(file))) return;
    writeFileSync(file, '+cpu');
    this.#undoSteps.push(() => writeFileSync(file, '-cpu'));
  }

  #limit(parent: Cgroup, pid: number, quotaMicros: number): void {
    const dir = join(parent.dir, `eraft-bench-${pid}`);
    mkdirSync(dir);
    this.#undoSteps.push(() => rmdirSync(dir));
    // In version 2, a cgroup that contains processes can pass a controller only to threaded children.
    const settings =
      parent.version === 1
        ? { 'cpu.cfs_period_us': PERIOD_MICROS, 'cpu.cfs_quota_us': quotaMicros }
        : { 'cgroup.type': 'threaded', 'cpu.max': `${quotaMicros} ${PERIOD_MICROS}` };
    for (const [name, value] of Object.entries(settings)) writeFileSync(join(dir, name), String(value));
    moveProcess(pid, dir);
    this.#undoSteps.push(() => moveProcess(pid, parent.dir));
  }
}

function moveProcess(pid: number, cgroupDir: string): void {
  if (existsSync(`/proc/${pid}`)) writeFileSync(join(cgroupDir, 'cgroup.procs'), String(pid));
}

const read = (file: string): string => readFileSync(file, 'utf8');
