import type { Command } from 'commander';
import type { Io } from './io.js';

/**
 * Turns the function of a command into an action for Commander. Once parsing has succeeded, the function is called with
 * the command's arguments, its options and the streams. It returns the exit status.
 */
export type RunCommand = <Args extends unknown[]>(
  command: (...args: [...Args, io: Io]) => Promise<number>,
) => (...args: unknown[]) => void;

/** Sets the action of one of several subcommands that differ in their number of arguments. */
export function withAction<Flags>(
  command: Command,
  run: RunCommand,
  action: (args: string[], flags: Flags, io: Io) => Promise<number>,
): Command {
  return command.action(
    run((...args: [...unknown[], Io]) => action(command.args, command.opts() as Flags, args.at(-1) as Io)),
  );
}
