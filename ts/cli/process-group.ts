// A child process together with the processes that it starts. Signalling only the child would stop a shell script, but
// not the program that the script is waiting for.
//
// Node.js can create a process group only by creating a session. The child therefore has no controlling terminal: it
// can use its standard streams, but cannot open /dev/tty, and it receives Ctrl-C only if this process forwards it.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { exitStatusOfSignal } from './signals.js';
import { withInheritedUmask } from './umask.js';

const POLL_MS = 10;
/** Reads the group's id, and kills the group once the pipe from this process closes, even because of a SIGKILL. */
const WATCHDOG_SCRIPT = 'read group || exit; read _; kill -s KILL -- "-$group"';

export class ProcessGroup {
  /** The exit status of the child. Rejects with the system error if the child cannot be started. */
  readonly exited: Promise<number>;
  readonly #id: number | undefined;
  readonly #watchdog: ChildProcess;

  /** Starts `program` with the standard streams of this process. The caller must call `stop`, also after an exit. */
  constructor(program: string, args: readonly string[], env: NodeJS.ProcessEnv) {
    this.#watchdog = spawn('/bin/sh', ['-c', WATCHDOG_SCRIPT], { detached: true, stdio: ['pipe', 'ignore', 'ignore'] });
    // An image without a shell runs the child without a watchdog.
    this.#watchdog.on('error', () => undefined).unref();
    const child = withInheritedUmask(() => spawn(program, args, { detached: true, stdio: 'inherit', env }));
    this.#id = child.pid;
    if (child.pid !== undefined) this.#watchdog.stdin?.on('error', () => undefined).write(`${child.pid}\n`);
    this.exited = once(child, 'exit').then(([code, signal]) => code ?? exitStatusOfSignal(signal));
  }

  /** Signals every process of the group. Returns false if none could be signalled. */
  signal(signal: NodeJS.Signals | 0): boolean {
    try {
      return this.#id !== undefined && process.kill(-this.#id, signal);
    } catch {
      return false;
    }
  }

  /** Sends SIGTERM to the remaining processes, and SIGKILL to those that still run after `graceMs`. */
  async stop(graceMs: number): Promise<void> {
    const deadline = performance.now() + graceMs;
    let isRunning = this.signal('SIGTERM');
    while (isRunning && performance.now() < deadline) {
      await sleep(POLL_MS);
      isRunning = this.signal(0);
    }
    if (isRunning) this.signal('SIGKILL');
    this.#watchdog.kill('SIGKILL');
  }
}
