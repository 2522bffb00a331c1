// Starts a worker thread, without running any of the application's code in it.
import { Worker, type WorkerOptions } from 'node:worker_threads';
import { packageFile } from '../base/package-files.js';

/**
 * The per-thread options of Node.js that the worker inherits. Others would load the application's code again, such as
 * `--import`, or are invalid for it, such as `--input-type`. Options of V8 and of the process apply to all threads.
 */
const INHERITED_OPTION =
  /^--(tls-(min|max)-v|dns-result-order=|no-network-family-autoselection|enable-source-maps|preserve-symlinks|no-warnings)/;

/**
 * Resolves when the worker has sent its first message, which means that it has loaded its code.
 *
 * @param entry - The path of its main module, relative to ts/.
 */
export function spawnWorker(entry: string, options: WorkerOptions): Promise<Worker> {
  return new Promise((resolve, reject) => {
    const { NODE_OPTIONS = '', ...env } = process.env;
    const execArgv = [...NODE_OPTIONS.split(/\s+/), ...process.execArgv].filter((arg) => INHERITED_OPTION.test(arg));
    const worker = new Worker(packageFile(entry), { ...options, execArgv, env });
    worker.once('message', () => resolve(worker));
    worker.on('error', reject);
    worker.once('exit', (code) => reject(new Error(`it exited with code ${code}`)));
  });
}
