// The resources of a benchmark: a temporary directory on a real disk, and child processes. Both are cleaned up when the
// workspace is closed or the process exits.
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { cacheDir } from './cache.js';
import { UsageError } from './errors.js';
import { fileSystemOf } from './machine.js';
import { ManagedProcess, type ProcessOptions } from './processes.js';

const SIGNAL_EXIT_CODES = { SIGINT: 130, SIGTERM: 143, SIGHUP: 129 } as const;

export class Workspace implements AsyncDisposable {
  /** The temporary directory, initially empty. */
  readonly dir: string;
  readonly #processes = new Set<ManagedProcess>();
  readonly #children = new Set<Workspace>();
  readonly #cleanups: (() => unknown)[] = [];

  private constructor(dir: string) {
    this.dir = dir;
  }

  /**
   * @param parentDir - Where to create the temporary directory. The default is in the user's cache directory, because
   *   /tmp may be a tmpfs.
   */
  static create(name: string, parentDir?: string): Workspace {
    const parent = resolve(parentDir ?? join(cacheDir(), 'data'));
    mkdirSync(parent, { recursive: true });
    const fileSystem = fileSystemOf(parent);
    if (fileSystem === 'tmpfs' || fileSystem === 'ramfs') {
      throw new UsageError(
        `${parent} is on an in-memory file system (${fileSystem}), where fsync does nothing; use --dir to choose a directory on a disk`,
      );
    }
    if (parentDir === undefined) removeOrphans(parent);
    const workspace = new Workspace(mkdtempSync(join(parent, `${name}-${process.pid}-`)));
    const listen = (event: string, listener: () => void): void => {
      process.once(event, listener);
      workspace.onClose(() => process.removeListener(event, listener));
    };
    listen('exit', () => workspace.#abandon());
    for (const [signal, code] of Object.entries(SIGNAL_EXIT_CODES)) listen(signal, () => process.exit(code));
    return workspace;
  }

  /** Returns a workspace in a new subdirectory. It is closed together with this one at the latest. */
  child(): Workspace {
    const child = new Workspace(mkdtempSync(`${this.dir}/`));
    this.#children.add(child);
    child.onClose(() => this.#children.delete(child));
    return child;
  }

  /** Calls `cleanup` when the workspace is closed, before its processes are killed. */
  onClose(cleanup: () => unknown): void {
    this.#cleanups.push(cleanup);
  }

  /** Starts a process that runs until it is stopped or the workspace is closed. */
  start(command: string, args: readonly string[], options?: ProcessOptions): ManagedProcess {
    const started = new ManagedProcess(command, args, options);
    this.#processes.add(started);
    void started.exited.then(() => this.#processes.delete(started));
    return started;
  }

  /**
   * Runs a process to completion, and returns its standard output.
   *
   * @throws ProcessError if its exit code is not 0.
   */
  async run(command: string, args: readonly string[], options?: ProcessOptions): Promise<string> {
    const started = this.start(command, args, options);
    if ((await started.exited) !== 0) throw started.createError('failed');
    return started.stdout;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#children) await child[Symbol.asyncDispose]();
    for (const cleanup of this.#cleanups.splice(0).reverse()) await cleanup();
    await Promise.all([...this.#processes].map((each) => each.kill()));
    this.#abandon();
  }

  /** Does as much of the cleanup as is possible synchronously. */
  #abandon(): void {
    for (const each of this.#processes) void each.kill();
    for (const child of this.#children) child.#abandon();
    rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Removes the directories of killed runs. Each directory name contains the pid of the process that created it. */
function removeOrphans(parent: string): void {
  for (const name of readdirSync(parent)) {
    const pid = /^[a-z-]+-(\d+)-\w+$/.exec(name)?.[1];
    if (pid !== undefined && !existsSync(`/proc/${pid}`)) rmSync(join(parent, name), { recursive: true, force: true });
  }
}
