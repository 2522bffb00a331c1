// A private directory for a command's temporary files, which is removed even if a signal stops the command.
import { mkdtempSync, renameSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { EraftError, errorMessage } from '../base/errors.js';
import { exitStatusOfSignal, stopSignals } from './signals.js';

export class TemporaryDirectory {
  #path: string | undefined;

  /** Creates the directory on first use, under TMPDIR. Only the current user can access it. */
  path(): string {
    if (this.#path === undefined) {
      for (const signal of stopSignals()) process.on(signal, this.#onSignal);
      process.on('exit', this.remove);
      this.#path = createIn(resolve(tmpdir()));
    }
    return this.#path;
  }

  /** Deletes the directory if it was created. It is bound to the instance, because it is also the exit listener. */
  readonly remove = (): void => {
    if (this.#path !== undefined) removeWhileInUse(this.#path);
    this.#path = undefined;
    for (const signal of stopSignals()) process.off(signal, this.#onSignal);
    process.off('exit', this.remove);
  };

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    this.remove();
    // Unlike process.exit, the signal does not wait for native threads. It has no effect on process 1 of a container.
    process.kill(process.pid, signal);
    process.exit(exitStatusOfSignal(signal));
  };
}

function createIn(parent: string): string {
  try {
    return mkdtempSync(join(parent, 'eraft-'));
  } catch (cause) {
    const summary = `cannot create a temporary directory in ${parent}`;
    const advice = 'set TMPDIR to a writable directory';
    throw new EraftError('ERAFT_IO', { summary, reason: errorMessage(cause), advice }, { cause });
  }
}

/** Renames the directory first, so that threads of the storage engine cannot add files while it is being removed. */
function removeWhileInUse(path: string): void {
  const renamed = `${path}.removed`;
  try {
    renameSync(path, renamed);
  } catch {
    // The directory is already gone, or the disk is full. It is removed under its own name below.
  }
  for (const each of [renamed, path]) rmSync(each, { recursive: true, force: true, maxRetries: 3 });
}
