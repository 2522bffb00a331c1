// The class of all commands, which connects their functions to the argument parser.
import type { Io } from './io.js';
import { Command } from './libraries/commander.js';

/** The exit status of a command. A command that returns none has succeeded. */
export type ActionResult = Promise<number> | Promise<void>;

export interface CommandContext {
  readonly io: Io;
  /** Receives the action of the command that was parsed, to run it after parsing has finished. */
  select(action: () => ActionResult): void;
}

/** A command of Commander whose subcommands share one context. */
export class CliCommand extends Command {
  readonly context: CommandContext;

  constructor(name: string | undefined, context: CommandContext) {
    super(name);
    this.context = context;
  }

  override createCommand(name?: string): CliCommand {
    return new CliCommand(name, this.context);
  }

  /** Sets the function that is called with the command's arguments, its options and the streams. */
  run<Args extends unknown[]>(action: (...args: [...Args, io: Io]) => ActionResult): this {
    const { io, select } = this.context;
    // Commander passes the command itself as the last argument.
    return this.action((...args) => select(() => Reflect.apply(action, undefined, args.with(-1, io))));
  }

  /** Like `run`, but passes the arguments as a list, for subcommands that differ in their number of arguments. */
  runWithArgs<Flags>(action: (args: string[], flags: Flags, io: Io) => ActionResult): this {
    return this.run(() => action(this.args, this.opts() as Flags, this.context.io));
  }
}
