// How signals end this process: those that request a stop, their exit statuses, and a forced exit.
//
// SIGHUP means that the terminal was closed. `nohup` makes a process ignore SIGHUP, but Node.js resets that at startup.
// However, `nohup` also redirects the output away from the terminal, which can be detected. So a process stops on
// SIGHUP only if it writes to a terminal.
import { constants } from 'node:os';

function writesToTerminal(): boolean {
  return process.stdout.isTTY === true || process.stderr.isTTY === true;
}

/** Returns the signals that should stop this process. */
export function stopSignals(): readonly NodeJS.Signals[] {
  return writesToTerminal() ? ['SIGTERM', 'SIGINT', 'SIGHUP'] : ['SIGTERM', 'SIGINT'];
}

/** Installs an empty listener unless the process writes to a terminal. Without a listener, Node.js exits on SIGHUP. */
export function ignoreSighupIfDetached(): void {
  if (!writesToTerminal()) process.on('SIGHUP', () => undefined);
}

/** Returns the status that a shell reports for a process that `signal` has ended. */
export const exitStatusOfSignal = (signal: NodeJS.Signals): number => 128 + constants.signals[signal];

/**
 * Runs the exit listeners, which write the log, and then kills this process. A normal exit would wait for any thread
 * that a stalled file system blocks. Only the listeners receive `code`: the parent process sees the signal.
 */
export function exitWithoutWaiting(code: number): never {
  process.on('exit', () => {
    process.kill(process.pid, 'SIGKILL');
    process.abort(); // the first process of a container cannot kill itself
  });
  process.exit(code);
}
