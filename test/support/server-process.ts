import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { createInterface } from 'node:readline';
import { cleanEnvironment, MAIN } from './cli.js';

/** The CLI to run, and additional environment variables for it. */
export interface Launch {
  readonly executable: string;
  readonly env: Readonly<Record<string, string>>;
}

/** An `eraft serve` process and its captured output. */
export class Server {
  readonly #child: ChildProcess;
  readonly #said: string[] = [];
  readonly #lines = new EventEmitter();

  private constructor(child: ChildProcess) {
    this.#child = child;
    for (const stream of [child.stdout, child.stderr]) {
      if (stream === null) continue;
      createInterface({ input: stream }).on('line', (line) => {
        this.#said.push(line);
        this.#lines.emit('line');
      });
    }
    child.once('exit', () => this.#lines.emit('line'));
  }

  /** Starts the current build, and resolves when it is serving clients. */
  static start(dir: string, port: number, peerPort: number, ...more: string[]): Promise<Server> {
    return Server.launch({ executable: MAIN, env: {} }, dir, port, peerPort, ...more);
  }

  static async launch(how: Launch, dir: string, port: number, peerPort: number, ...more: string[]): Promise<Server> {
    const addresses = ['--listen', `127.0.0.1:${port}`, '--peer-listen', `127.0.0.1:${peerPort}`];
    const child = spawn(
      process.execPath,
      [how.executable, 'serve', '--until-input-ends', '--data-dir', dir, ...addresses, ...more],
      {
        env: cleanEnvironment(how.env),
        stdio: ['pipe', 'pipe', 'pipe'], // with --until-input-ends, the child exits when this process does
      },
    );
    const server = new Server(child);
    await server.says(/"event":"serving"/);
    return server;
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  get log(): readonly string[] {
    return this.#said;
  }

  /**
   * Resolves when a line of the output matches `pattern`.
   *
   * @throws AssertionError if the process exits first.
   */
  async says(what: RegExp): Promise<void> {
    while (!this.#said.some((line) => what.test(line))) {
      assert.ok(this.#isRunning, `the server exited without logging ${what}:\n${this.#said.join('\n')}`);
      await once(this.#lines, 'line');
    }
  }

  /** Sends `signal` and waits for the process to exit. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    if (!this.#isRunning) return;
    const ended = once(this.#child, 'exit');
    this.#child.kill(signal);
    await ended;
  }

  get #isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }
}
