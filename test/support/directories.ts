// A temporary directory for one test, and child processes that open a store in it.
import { type ChildProcessByStdio, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface, type Interface } from 'node:readline';
import type { Readable } from 'node:stream';
import { fileURLToPath } from 'node:url';
import { ServerProcess } from './server-process.js';

/** The timeout of a suite, so that a suite that hangs fails instead of blocking the run. */
export const TEST_TIMEOUT_MS = 120_000;

/** Runs `body` with a new directory. Afterwards, kills each `ServerProcess` that still uses it, and removes it. */
export async function withTempDir(body: (dir: string) => Promise<void>): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'eraft-embed-'));
  try {
    await body(dir);
  } catch (error) {
    // A store that the failed test left open can make the removal fail, which must not hide the test's error.
    await removeTempDir(dir).catch(() => undefined);
    throw error;
  }
  await removeTempDir(dir);
}

async function removeTempDir(dir: string): Promise<void> {
  // The removal fails with ENOTEMPTY if a server creates a file during it.
  await ServerProcess.killAllIn(dir);
  await rm(dir, { recursive: true, force: true });
}

const CHILD_SCRIPT = fileURLToPath(new URL('./store-child.js', import.meta.url));

/** A child process that runs one scenario of store-child.ts on a data directory. */
export class StoreChildProcess {
  readonly process: ChildProcessByStdio<null, Readable, null>;
  readonly #lines: Interface;
  readonly #exit: Promise<{ code: number | null; signal: string | null }>;

  constructor(scenario: string, dir: string) {
    this.process = spawn(process.execPath, [CHILD_SCRIPT, scenario, dir], { stdio: ['ignore', 'pipe', 'inherit'] });
    this.#lines = createInterface({ input: this.process.stdout });
    this.#exit = once(this.process, 'exit').then(([code, signal]) => ({ code, signal }));
  }

  /** Yields the lines of the child's stdout as they arrive. */
  lines(): AsyncIterable<string> {
    return this.#lines;
  }

  async firstLine(): Promise<string> {
    const [line] = await once(this.#lines, 'line');
    return line;
  }

  exit(): Promise<{ code: number | null; signal: string | null }> {
    return this.#exit;
  }

  kill(): void {
    this.process.kill('SIGKILL');
  }
}
