// Starts and stops the child processes of a benchmark.
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { BenchError } from './errors.js';

const OUTPUT_CHARS_MAX = 1024 * 1024;
const SETPRIV = '/usr/bin/setpriv';
const POLL_MS = 50;

export interface ProcessOptions {
  readonly cwd?: string;
  readonly env?: NodeJS.ProcessEnv;
  /** Opens a channel for messages to a Node.js process. */
  readonly ipc?: boolean;
}

/** The failure of a child process. The message includes the last 20 lines of its output. */
export class ProcessError extends BenchError {
  constructor(message: string, output: string) {
    super(output.trim() === '' ? message : `${message}:\n${output.trimEnd().split('\n').slice(-20).join('\n')}`);
    this.name = 'ProcessError';
  }
}

/**
 * A child process that does not outlive the benchmark: if `setpriv` is installed, the kernel kills it when the parent
 * dies. It runs in its own process group, so Ctrl-C reaches only the parent.
 */
export class ManagedProcess {
  readonly name: string;
  readonly handle: ChildProcess;
  readonly exited: Promise<number | null>;
  stdout = '';
  stderr = '';
  #exitReason: string | undefined;

  constructor(command: string, args: readonly string[], options: ProcessOptions = {}) {
    this.name = `${command} ${args.slice(0, 2).join(' ')}`;
    const commandLine = existsSync(SETPRIV) ? [SETPRIV, '--pdeathsig', 'KILL', command] : [command];
    const [program = command, ...prefixArgs] = commandLine;
    this.handle = spawn(program, [...prefixArgs, ...args], {
      cwd: options.cwd,
      env: options.env ?? process.env,
      stdio: ['pipe', 'pipe', 'pipe', ...(options.ipc === true ? ['ipc' as const] : [])],
      serialization: 'advanced',
      detached: true,
    });
    this.handle.stdin?.on('error', () => undefined); // The child may exit without reading its input.
    this.handle.stdout?.setEncoding('utf8').on('data', (text: string) => {
      this.stdout = (this.stdout + text).slice(-OUTPUT_CHARS_MAX);
    });
    this.handle.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.stderr = (this.stderr + text).slice(-OUTPUT_CHARS_MAX);
    });
    this.exited = new Promise((resolve) => {
      this.handle.once('error', (error) => {
        this.#exitReason = error.message;
        resolve(null);
      });
      this.handle.once('close', (code, signal) => {
        this.#exitReason = signal ?? `exit ${code}`;
        resolve(code);
      });
    });
  }

  get pid(): number {
    if (this.handle.pid === undefined) throw this.createError('did not start');
    return this.handle.pid;
  }

  get running(): boolean {
    return this.#exitReason === undefined;
  }

  createError(message: string): ProcessError {
    const exitSuffix = this.#exitReason === undefined ? '' : ` (${this.#exitReason})`;
    return new ProcessError(`${this.name} ${message}${exitSuffix}`, `${this.stdout}\n${this.stderr}`);
  }

  /**
   * Polls until `condition` is true.
   *
   * @throws ProcessError if the process exits or the timeout expires first.
   */
  async waitUntil(condition: () => boolean | Promise<boolean>, timeoutMs = 30_000): Promise<void> {
    const deadline = Date.now() + timeoutMs;
    while (!(await condition())) {
      if (!this.running) throw this.createError('exited before it was ready');
      if (Date.now() > deadline) throw this.createError(`was not ready within ${timeoutMs} ms`);
      await delay(POLL_MS);
    }
  }

  /**
   * Writes a line to the child's standard input and returns its one-line response.
   *
   * @throws ProcessError if the process exits or does not respond.
   */
  async request(line: string, timeoutMs?: number): Promise<string> {
    const offset = this.stdout.length;
    this.handle.stdin?.write(`${line}\n`);
    await this.waitUntil(() => this.stdout.includes('\n', offset), timeoutMs);
    return this.stdout.slice(offset);
  }

  /** Sends SIGTERM, then SIGKILL after `graceMs`, and waits for the process to exit. */
  async stop(graceMs = 20_000): Promise<void> {
    if (!this.running) return;
    this.handle.kill('SIGTERM');
    const timer = setTimeout(() => void this.kill(), graceMs);
    await this.exited;
    clearTimeout(timer);
  }

  /** Sends SIGKILL to the process and its descendants, and waits for it to exit. */
  async kill(): Promise<void> {
    try {
      if (this.running) process.kill(-this.pid, 'SIGKILL');
    } catch {
      // The process has just exited, or did not start.
    }
    await this.exited;
  }
}
