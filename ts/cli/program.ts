// Builds the commander program with all commands, flags and help text, and runs it.

import { Command, CommanderError } from 'commander';
import { VERSION } from '../base/version.js';
import { separateData } from './arguments.js';
import { addBackup } from './commands/backup.js';
import { addBench } from './commands/bench.js';
import { addCert } from './commands/cert.js';
import { addCluster } from './commands/cluster.js';
import { addCompletion } from './commands/completion.js';
import { addDoctor } from './commands/doctor.js';
import { addInspect } from './commands/inspect.js';
import { addNode } from './commands/node.js';
import { addReads } from './commands/reads.js';
import { addRecover } from './commands/recover.js';
import { addRestore } from './commands/restore.js';
import { addServe } from './commands/serve.js';
import { addShard } from './commands/shard.js';
import { addStatus } from './commands/status.js';
import { addUser } from './commands/user.js';
import { addWatch } from './commands/watch.js';
import { addWrites } from './commands/writes.js';
import { type Action, EXIT, type ExitCode, exitCodeOf, renderError } from './exit.js';
import type { Io } from './io.js';

const AFTER_HELP = `
Put options before the key or after the value. A key or value may look like an option.
Exit codes: 0 success, 1 failure, 2 usage, 3 data directory or environment, 4 not found, 5 outcome unknown.
Commands connect to --endpoints if given, otherwise to ERAFT_ENDPOINTS, otherwise to a cluster on this machine.`;

export function buildProgram(io: Io, run: (action: Action) => void): Command {
  const program = new Command('eraft')
    .description('A replicated, linearizable key-value store.')
    .version(VERSION, '-V, --version', 'print the version')
    .helpOption('-h, --help', 'print this help')
    .addHelpText('after', AFTER_HELP)
    .showHelpAfterError('(run with --help for usage)')
    .configureOutput({
      writeOut: (text) => void io.stdout.write(text),
      writeErr: (text) => void io.stderr.write(text),
      outputError: (text, out) => out(text.replace(/^error: /, 'eraft: ')),
    })
    .enablePositionalOptions() // options after a command name belong to that command
    .exitOverride();
  addServe(program, io, run);
  addCluster(program, io, run);
  addReads(program, io, run);
  addWrites(program, io, run);
  addWatch(program, io, run);
  addStatus(program, io, run);
  addDoctor(program, io, run);
  addNode(program, io, run);
  addShard(program, io, run);
  addCert(program, io, run);
  addUser(program, io, run);
  addBackup(program, io, run);
  addRestore(program, io, run);
  addRecover(program, io, run);
  addInspect(program, io, run);
  addBench(program, io, run);
  addCompletion(program, io, run);
  settleCommands(program);
  return program;
}

/** Applies the shared settings to all commands and subcommands, recursively. */
function settleCommands(parent: Command): void {
  for (const command of parent.commands) {
    command.exitOverride().copyInheritedSettings(parent).helpOption('-h, --help', 'print this help');
    settleCommands(command);
  }
}

/** Runs one command line and returns its exit code. Never throws: errors are written to stderr. */
export async function runProgram(argv: readonly string[], io: Io): Promise<ExitCode> {
  let action: Action | undefined;
  const program = buildProgram(io, (chosen) => {
    action = chosen;
  });
  try {
    if (argv.length === 0) {
      program.outputHelp({ error: true });
      return EXIT.usage;
    }
    await program.parseAsync(separateData(program, argv), { from: 'user' });
    return action === undefined ? EXIT.usage : await action();
  } catch (error) {
    if (error instanceof CommanderError) return error.exitCode === 0 ? EXIT.ok : EXIT.usage;
    io.stderr.write(renderError(error)); // not awaited, because stderr may have no reader
    return exitCodeOf(error);
  }
}
