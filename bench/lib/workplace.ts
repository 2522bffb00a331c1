// The resources of a benchmark run: a temporary directory on a real disk, and child processes. Both are cleaned up when
// the run ends.
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { cacheFolder } from './competitors.js';
import { UsageError } from './errors.js';
import { fileSystemOf } from './machine.js';
import { Child, cpuMicrosOfEnded, type ProcessOptions } from './processes.js';

const SIGNALS = { SIGINT: 130, SIGTERM: 143, SIGHUP: 129 } as const;

export interface Ran {
  readonly stdout: string;
  readonly stderr: string;
  /** User and system CPU time of the process. Accurate only if no other child exits while it runs. */
  readonly cpuMicros: number;
  readonly startedMs: number;
  readonly endedMs: number;
}

export class Workplace {
  /** The temporary directory, initially empty. */
  readonly folder: string;
  readonly #children = new Set<Child>();
  readonly #onExit = (): void => this.#leave();
  readonly #onSignal = (signal: keyof typeof SIGNALS): void => process.exit(SIGNALS[signal]);

  /**
   * @param parentDir - Where to create the temporary directory. The default is in the user's cache directory, because
   *   /tmp may be a tmpfs.
   */
  constructor(name: string, given?: string) {
    const parent = given ?? join(cacheFolder(), 'data');
    mkdirSync(parent, { recursive: true });
    const fileSystem = fileSystemOf(parent);
    if (fileSystem === 'tmpfs' || fileSystem === 'ramfs') {
      throw new UsageError(
        `${parent} is on an in-memory file system (${fileSystem}), where fsync does nothing; use --dir to choose a directory on a disk`,
      );
    }
    if (given === undefined) removeOrphans(parent);
    this.folder = mkdtempSync(join(parent, `${name}-${process.pid}-`));
    process.once('exit', this.#onExit);
    for (const signal of Object.keys(SIGNALS) as (keyof typeof SIGNALS)[]) process.once(signal, this.#onSignal);
  }

  /** Starts a process that runs until it is stopped or the benchmark ends. */
  start(command: string, args: readonly string[], options?: ProcessOptions): Child {
    const child = new Child(command, args, options);
    this.#children.add(child);
    void child.ended.then(() => this.#children.delete(child));
    return child;
  }

  /**
   * Runs a process to completion.
   *
   * @throws ProcessError if its exit code is not 0.
   */
  async run(command: string, args: readonly string[], options?: ProcessOptions): Promise<Ran> {
    const before = cpuMicrosOfEnded();
    const startedMs = Date.now();
    const child = this.start(command, args, options);
    const code = await child.ended;
    if (code !== 0) throw child.failure('failed');
    const { stdout, stderr } = child;
    return { stdout, stderr, cpuMicros: cpuMicrosOfEnded() - before, startedMs, endedMs: Date.now() };
  }

  async close(): Promise<void> {
    await Promise.all([...this.#children].map((child) => child.stop()));
    this.#leave();
    process.removeListener('exit', this.#onExit);
    for (const signal of Object.keys(SIGNALS)) process.removeListener(signal, this.#onSignal);
  }

  #leave(): void {
    for (const child of this.#children) child.kill();
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Removes the directories of killed runs. Each directory name contains the pid of the process that created it. */
function removeOrphans(parent: string): void {
  for (const name of readdirSync(parent)) {
    const pid = /^[a-z]+-(\d+)-\w+$/.exec(name)?.[1];
    if (pid !== undefined && !existsSync(`/proc/${pid}`)) rmSync(join(parent, name), { recursive: true, force: true });
  }
}
