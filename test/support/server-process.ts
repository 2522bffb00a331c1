import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { createInterface } from 'node:readline';
import { cleanEnvironment, MAIN } from './cli.js';

/** Which program runs, and what is added to its environment. */
export interface Launch {
  readonly executable: string;
  readonly env: Readonly<Record<string, string>>;
}

/** A process of `eraft serve`, and what it says. */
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

  /** Resolves when it serves clients. */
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
        stdio: ['pipe', 'pipe', 'pipe'], // it ends with this process, whatever becomes of it,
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

  /** Resolves when it has said so. @throws AssertionError (rejects) when it ends before */
  async says(what: RegExp): Promise<void> {
    while (!this.#said.some((line) => what.test(line))) {
      assert.ok(this.#isRunning, `it ended without a word of ${what}:\n${this.#said.join('\n')}`);
      await once(this.#lines, 'line');
    }
  }

  /** Resolves when the process is gone. */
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
