#!/usr/bin/env node
// ts/cli: the `eraft` binary. Reads the command line and configuration, runs one command, turns errors into exit codes.
//
// In:   argv, ERAFT_* variables, a configuration file. Out: text or JSON, and an exit code (docs/errors.md).
// Not:  any behaviour of the store: what a command does is a call to Client, or to ReplicaNode and Server.
// May import: everything below; serve alone loads the addon, and only when it runs.
// Start at program.ts, then commands/: they are loaded when it is known how V8 is to run them.
import { realpathSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { ExitCode } from './exit.js';
import { ignoreHangUp } from './hang-up.js';
import { prepareV8 } from './serve/v8.js';

/** A finished command waits so long for somebody to read what it wrote to standard error. */
const LAST_WORDS_MS = 2_000;

/** Runs one command line, without the name of the program. */
export async function main(argv: readonly string[]): Promise<ExitCode> {
  ignoreHangUp();
  process.umask(0o077); // whatever a command writes holds data or keys
  if (argv[0] === 'serve') prepareV8();
  const [{ runProgram }, { PROCESS_IO }] = await Promise.all([import('./program.js'), import('./io.js')]);
  // Without a listener, output that cannot be written would end us with a stack trace. `write` tells those who need to know.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
  return runProgram(argv, PROCESS_IO);
}

const started = process.argv[1];
if (started !== undefined && realpathSync(started) === fileURLToPath(import.meta.url)) {
  const code = await main(process.argv.slice(2));
  process.exitCode = code;
  setTimeout(() => process.exit(code), LAST_WORDS_MS).unref();
}
