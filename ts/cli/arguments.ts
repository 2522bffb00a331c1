// Separates the options of a command line from its operands (the key and the value).
//
// A value is never parsed as an option: `eraft put note "$text"` stores the string `--file=/etc/passwd` if that is
// the text. Options therefore go before the key or after the value:
//
//   eraft put [options] KEY VALUE [options]        eraft get [options] KEY [options]
//
// A key that starts with a dash must follow `--`. Otherwise a misspelled option would become the key.
import type { Command, Option } from 'commander';
import { closestMatch } from '../base/closest-match.js';
import { UsageError } from './exit.js';

/**
 * Reorders `argv` so that the options come first and the operands follow `--`, where commander (the argument parser)
 * does not interpret them. Commands whose first argument is not a key are left unchanged.
 */
export function separateOptionsFromOperands(program: Command, argv: readonly string[]): string[] {
  const command = program.commands.find((subcommand) => subcommand.name() === argv[0]);
  if (command !== undefined && command.commands.length > 0)
    return [command.name(), ...separateOptionsFromOperands(command, argv.slice(1))];
  const [firstArgument, secondArgument] = command?.registeredArguments ?? [];
  if (command === undefined || firstArgument?.name() !== 'key') return [...argv];
  const remaining = argv.slice(1);
  const options = takeOptions(command, remaining);
  if (remaining[0] === '--') return [...argv]; // the user has already separated them
  const operands = remaining.splice(0, 1);
  if (operands[0]?.startsWith('-')) throw unknownOptionError(command, operands[0]);
  if (operands.length === 1 && secondArgument !== undefined)
    operands.push(...takeSecondOperand(command, remaining, secondArgument.name() === 'value'));
  const trailingOptions = takeOptions(command, remaining);
  if (remaining[0] === '--') operands.push(...remaining.splice(0).slice(1));
  const [unexpected] = remaining;
  if (unexpected !== undefined && !unexpected.startsWith('-') && operands[1]?.startsWith('-')) {
    throw new UsageError(
      `too many arguments: ${JSON.stringify(unexpected)}`,
      `${JSON.stringify(operands[1])} is in the position of the value, so it was not parsed as an option`,
      `put options before the key or after the value; eraft ${command.name()} --help lists the options`,
    );
  }
  return [
    command.name(),
    ...options,
    ...trailingOptions,
    ...remaining,
    ...(operands.length === 0 ? [] : ['--', ...operands]),
  ];
}

function unknownOptionError(command: Command, text: string): UsageError {
  // The text after `=` is omitted, because it may be a token.
  const [name = text] = text.split('=', 1);
  const names = command.options.flatMap(({ long }) => long ?? []);
  const suggestion = names.find((each) => each.startsWith(`${name}-`)) ?? closestMatch(name, names);
  return new UsageError(
    `unknown option ${JSON.stringify(name)}${suggestion === undefined ? '' : `. Did you mean ${suggestion}?`}`,
    `eraft ${command.name()} has no such option`,
    'add --help to list the options. If this is the key, write -- before it',
  );
}

/**
 * Removes the second operand from the front of `remaining` and returns it, if there is one.
 *
 * @param acceptsAnyText - If true, the operand may be spelled like an option. If false, such text is an option.
 */
function takeSecondOperand(command: Command, remaining: string[], acceptsAnyText: boolean): string[] {
  const [next] = remaining;
  if (next === undefined) return [];
  if (next === '--' && remaining.length === 2) return remaining.splice(0, 2).slice(1); // put KEY -- VALUE
  if (hasFileOption(command, remaining)) return [];
  if (!acceptsAnyText && looksLikeOption(command, next)) return [];
  return remaining.splice(0, 1);
}

/**
 * Detects the form `put KEY --file PATH`. An untrusted value cannot trigger it, because a value is a single argument,
 * while this form needs `--file` followed by a path, with only options after them.
 */
function hasFileOption(command: Command, remaining: readonly string[]): boolean {
  const leftover = [...remaining];
  const options = takeOptions(command, leftover);
  const fileIndex = options.indexOf('--file');
  return leftover.length === 0 && fileIndex >= 0 && fileIndex + 1 < options.length;
}

/** Removes the leading options, with their values, from `remaining` and returns them. */
function takeOptions(command: Command, remaining: string[]): string[] {
  const taken: string[] = [];
  for (let next = remaining[0]; next !== undefined; next = remaining[0]) {
    const option = findOption(command, next);
    if (option === undefined) break;
    taken.push(...remaining.splice(0, option.required && !next.includes('=') ? 2 : 1));
  }
  return taken;
}

function looksLikeOption(command: Command, text: string | undefined): boolean {
  return text !== undefined && findOption(command, text) !== undefined;
}

/**
 * Stands in for `--help`, which commander does not list in `options`. `required` means that an option takes a value.
 */
const HELP_OPTION = { required: false } as const;

function findOption(command: Command, text: string): Pick<Option, 'required'> | undefined {
  if (text === '--help' || text === '-h') return HELP_OPTION;
  const name = text.startsWith('--') ? text.split('=', 1)[0] : text;
  return command.options.find((option) => option.long === name || option.short === name);
}
