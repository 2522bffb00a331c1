// Runs the CLI as a child process that a test talks to, through pipes or on a pseudo-terminal.
import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after } from 'node:test';
import { Store } from '../../../ts/index.js';
import { CLI_PATH, cleanEnvironment } from '../../support/cli.js';
import { eventually } from '../../support/eventually.js';

type Environment = Readonly<Record<string, string>>;

/** Serves a store until the tests of the file have ended. `env` makes the CLI connect to it. */
export async function serveStore() {
  const dir = await mkdtemp(join(tmpdir(), 'eraft-cli-'));
  const store = await Store.open({ dir, timeoutMs: 60_000 });
  const { address } = await store.serve({ listen: '127.0.0.1:0' });
  after(async () => {
    await store.close();
    await rm(dir, { recursive: true });
  });
  return { kv: store.as('utf8', 'utf8'), env: { ERAFT_ENDPOINTS: address, ERAFT_TIMEOUT_MS: '60000' } };
}

export class Session {
  readonly process: ChildProcessWithoutNullStreams;
  /** The exit code, once the process and all others that share its output have ended. */
  readonly closed: Promise<number | null>;
  /** Standard output and standard error so far. */
  output = '';

  private constructor(program: string, args: readonly string[], env: Environment) {
    this.process = spawn(program, args, { env: cleanEnvironment(env) });
    for (const stream of [this.process.stdout, this.process.stderr]) {
      stream.setEncoding('utf8').on('data', (text: string) => {
        this.output += text;
      });
    }
    this.closed = once(this.process, 'close').then(([code]) => code);
  }

  static withPipes(args: readonly string[], env: Environment): Session {
    return new Session(process.execPath, [CLI_PATH, ...args], env);
  }

  /** Uses `script` of util-linux, which copies its own input and output to and from a new pseudo-terminal. */
  static onTerminal(args: readonly string[], env: Environment): Session {
    const words = [process.execPath, CLI_PATH, ...args].map((word) => `'${word.replaceAll("'", "'\\''")}'`);
    const terminal = { SHELL: '/bin/sh', TERM: 'xterm', NO_COLOR: '' };
    return new Session('script', ['-qec', `exec ${words.join(' ')}`, '/dev/null'], { ...terminal, ...env });
  }

  waitFor(pattern: RegExp): Promise<void> {
    return eventually(() => assert.match(this.output, pattern));
  }

  type(text: string): void {
    this.process.stdin.write(text);
  }
}
