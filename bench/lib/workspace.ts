// The resources of a benchmark run: a temporary directory on a real disk, and child processes. Both are cleaned up when
// the run ends.
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { cacheDir } from './competitors.js';
import { UsageError } from './errors.js';
import { fileSystemOf } from './machine.js';
import { cpuMicrosOfExitedChildren, ManagedProcess, type ProcessOptions } from './processes.js';

const SIGNAL_EXIT_CODES = { SIGINT: 130, SIGTERM: 143, SIGHUP: 129 } as const;

export interface ProcessResult {
  readonly stdout: string;
  readonly stderr: string;
  /** User and system CPU time of the process. Accurate only if no other child exits while it runs. */
  readonly cpuMicros: number;
  readonly startedMs: number;
  readonly endedMs: number;
}

export class Workspace {
  /** The temporary directory, initially empty. */
  readonly dir: string;
  readonly #children = new Set<ManagedProcess>();
  readonly #onExit = (): void => this.#cleanUp();
  readonly #onSignal = (signal: keyof typeof SIGNAL_EXIT_CODES): void => process.exit(SIGNAL_EXIT_CODES[signal]);

  /**
   * @param parentDir - Where to create the temporary directory. The default is in the user's cache directory, because
   *   /tmp may be a tmpfs.
   */
  constructor(name: string, parentDir?: string) {
    const parent = parentDir ?? join(cacheDir(), 'data');
    mkdirSync(parent, { recursive: true });
    const fileSystem = fileSystemOf(parent);
    if (fileSystem === 'tmpfs' || fileSystem === 'ramfs') {
      throw new UsageError(
        `${parent} is on an in-memory file system (${fileSystem}), where fsync does nothing; use --dir to choose a directory on a disk`,
      );
    }
    if (parentDir === undefined) removeOrphans(parent);
    this.dir = mkdtempSync(join(parent, `${name}-${process.pid}-`));
    process.once('exit', this.#onExit);
    for (const signal of Object.keys(SIGNAL_EXIT_CODES) as (keyof typeof SIGNAL_EXIT_CODES)[])
      process.once(signal, this.#onSignal);
  }

  /** Starts a process that runs until it is stopped or the benchmark ends. */
  start(command: string, args: readonly string[], options?: ProcessOptions): ManagedProcess {
    const child = new ManagedProcess(command, args, options);
    this.#children.add(child);
    void child.exited.then(() => this.#children.delete(child));
    return child;
  }

  /**
   * Runs a process to completion.
   *
   * @throws ProcessError if its exit code is not 0.
   */
  async run(command: string, args: readonly string[], options?: ProcessOptions): Promise<ProcessResult> {
    const cpuBefore = cpuMicrosOfExitedChildren();
    const startedMs = Date.now();
    const child = this.start(command, args, options);
    const code = await child.exited;
    if (code !== 0) throw child.createError('failed');
    const { stdout, stderr } = child;
    return { stdout, stderr, cpuMicros: cpuMicrosOfExitedChildren() - cpuBefore, startedMs, endedMs: Date.now() };
  }

  async close(): Promise<void> {
    await Promise.all([...this.#children].map((child) => child.stop()));
    this.#cleanUp();
    process.removeListener('exit', this.#onExit);
    for (const signal of Object.keys(SIGNAL_EXIT_CODES)) process.removeListener(signal, this.#onSignal);
  }

  #cleanUp(): void {
    for (const child of this.#children) child.kill();
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Removes the directories of killed runs. Each directory name contains the pid of the process that created it. */
function removeOrphans(parent: string): void {
  for (const name of readdirSync(parent)) {
    const pid = /^[a-z]+-(\d+)-\w+$/.exec(name)?.[1];
    if (pid !== undefined && !existsSync(`/proc/${pid}`)) rmSync(join(parent, name), { recursive: true, force: true });
  }
}
