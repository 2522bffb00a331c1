#!/usr/bin/env node
// The entry point of the `eraft` command. The CLI reads argv, `ERAFT_*` variables and a configuration file, runs one
// command, prints text or JSON, and converts errors to exit codes (docs/reference/errors.md).
//
// This module implements no store behaviour: each command calls `Client`, or `KvNode` and `Server`. It may import any
// other module. The native addon is loaded lazily, only by the commands that need it.
//
// Start reading at program.ts, then commands/. They are imported dynamically, after the V8 flags have been set.
import { realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { checkOpenFilesLimit } from '../base/process-limits.js';
import { exitCodeOf, renderError } from './exit.js';
import { setV8Flags } from './serve/v8.js';
import { exitWithoutWaiting, ignoreSighupIfDetached } from './signals.js';
import { restrictUmask } from './umask.js';

/** After a command finishes, the process waits at most this long for its pending stderr output to be read. */
const EXIT_GRACE_MS = 2_000;

/** Runs one command. `argv` excludes the program name. */
export async function main(argv: readonly string[]): Promise<number> {
  ignoreSighupIfDetached();
  restrictUmask();
  const command = argv[0]?.toLowerCase();
  if (command === 'serve') setV8Flags();
  // Without a listener, a failed write would crash the process with a stack trace. `write` in io.ts reports the failure
  // to its caller instead.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
  try {
    // Checked first, because loading the modules already fails under a very low limit.
    if (command === 'serve' || command === 'cluster') checkOpenFilesLimit();
    const [{ runProgram }, { PROCESS_IO }] = await Promise.all([import('./program.js'), import('./io.js')]);
    return await runProgram(argv, PROCESS_IO);
  } catch (error) {
    process.stderr.write(renderError(error));
    return exitCodeOf(error);
  }
}

/** Node.js cannot exit while a file operation blocks a thread, as on the unresponsive network mount of a backup. */
function exitIfFileSystemHangs(code: number): void {
  if (process.getActiveResourcesInfo().some((type) => type.startsWith('FSReq'))) exitWithoutWaiting(code);
}

const entryPath = process.argv[1];
if (entryPath !== undefined && realpathSync(entryPath) === fileURLToPath(import.meta.url)) {
  const code = await main(process.argv.slice(2));
  process.exitCode = code;
  setTimeout(() => process.exit(code), EXIT_GRACE_MS).unref();
  // This check must run before the `process.exit` above, which would hang.
  setTimeout(exitIfFileSystemHangs, EXIT_GRACE_MS / 2, code).unref();
}
