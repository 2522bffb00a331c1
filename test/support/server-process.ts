import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { join, sep } from 'node:path';
import { createInterface } from 'node:readline';
import { CLI_PATH, cleanEnvironment } from './cli.js';

/** The path of the CLI script that Node.js runs, and additional environment variables for it. */
export interface LaunchOptions {
  readonly executable: string;
  /** The command that runs the script instead of this process's Node.js. */
  readonly runtime?: readonly string[];
  readonly env: Readonly<Record<string, string>>;
  /** Receives each line of the output. `log` then keeps only the newest lines. */
  readonly onLine?: (line: string) => void;
}

const RECENT_LINES_MAX = 1_000;

/** An `eraft serve` process and its captured output. */
export class ServerProcess {
  /** The data directory of each server that has not exited. */
  static readonly #dataDirs = new Map<ServerProcess, string>();

  readonly #child: ChildProcess;
  readonly #outputLines: string[] = [];
  readonly #events = new EventEmitter();

  private constructor(child: ChildProcess, onLine: LaunchOptions['onLine']) {
    this.#child = child;
    for (const stream of [child.stdout, child.stderr]) {
      if (stream === null) continue;
      createInterface({ input: stream }).on('line', (line) => {
        this.#outputLines.push(line);
        onLine?.(line);
        if (onLine && this.#outputLines.length > RECENT_LINES_MAX) this.#outputLines.shift();
        this.#events.emit('line');
      });
    }
    // Also wake `waitForLog` when the process exits, so that it fails instead of hanging.
    child.once('exit', () => this.#events.emit('line'));
  }

  /** Starts a server from this checkout's build, and resolves when it is serving clients on `port`. */
  static start(dir: string, port: number, peerPort: number, ...extraArgs: string[]): Promise<ServerProcess> {
    return ServerProcess.launch({ executable: CLI_PATH, env: {} }, dir, port, peerPort, ...extraArgs);
  }

  /** Like `start`, but with a chosen CLI script and environment. */
  static async launch(
    options: LaunchOptions,
    dir: string,
    port: number,
    peerPort: number,
    ...extraArgs: string[]
  ): Promise<ServerProcess> {
    const addresses = ['--listen', `127.0.0.1:${port}`, '--peer-listen', `127.0.0.1:${peerPort}`];
    const [command = process.execPath, ...flags] = options.runtime ?? [];
    const child = spawn(
      command,
      [...flags, options.executable, 'serve', '--until-input-ends', '--dir', dir, ...addresses, ...extraArgs],
      {
        env: cleanEnvironment(options.env),
        // --until-input-ends stops the child when its stdin closes, that is, when this process exits.
        stdio: ['pipe', 'pipe', 'pipe'],
      },
    );
    const server = new ServerProcess(child, options.onLine);
    ServerProcess.#dataDirs.set(server, dir);
    child.once('exit', () => ServerProcess.#dataDirs.delete(server));
    await server.waitForLog(/"event":"serving"/);
    return server;
  }

  /** Kills the servers whose data directory is `dir` or is below it, and waits for them to exit. */
  static async killAllIn(dir: string): Promise<void> {
    for (const [server, dataDir] of ServerProcess.#dataDirs)
      if (join(dataDir, sep).startsWith(join(dir, sep))) await server.stop('SIGKILL');
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  get log(): readonly string[] {
    return this.#outputLines;
  }

  /**
   * Resolves when a line of the output matches `pattern`.
   *
   * @throws AssertionError if the process exits first.
   */
  async waitForLog(pattern: RegExp): Promise<void> {
    while (!this.#outputLines.some((line) => pattern.test(line))) {
      assert.ok(this.isRunning, `the server exited without logging ${pattern}:\n${this.#outputLines.join('\n')}`);
      await once(this.#events, 'line');
    }
  }

  /** Sends `signal` and waits for the process to exit. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    if (!this.isRunning) return;
    const exited = once(this.#child, 'exit');
    this.#child.kill(signal);
    await exited;
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }
}
