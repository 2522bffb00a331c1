// Separates the options of a command line from its operands (the key and the value).
//
// An operand is never parsed as an option: `eraft put note "$text"` stores the string `--file=/etc/passwd` if that is
// the text. Options therefore go before the key or after the value:
//
//   eraft put [options] KEY VALUE [options]        eraft get [options] KEY [options]
//
// A key that is spelled like one of the command's options must follow `--`.
import type { Command, Option } from 'commander';
import { UsageError } from './exit.js';

/** Reorders `argv` so that the options come first and the operands follow `--`, where commander does not parse them. */
export function separateData(program: Command, argv: readonly string[]): string[] {
  const command = program.commands.find((each) => each.name() === argv[0]);
  if (command !== undefined && command.commands.length > 0)
    return [command.name(), ...separateData(command, argv.slice(1))];
  const [first, second] = command?.registeredArguments ?? [];
  if (command === undefined || first?.name() !== 'key') return [...argv];
  const rest = argv.slice(1);
  const options = takeOptions(command, rest);
  if (rest[0] === '--') return [...argv]; // the user has already separated them
  const data = rest.splice(0, 1);
  if (data.length === 1 && second !== undefined) data.push(...takeSecond(command, rest, second.name() === 'value'));
  const behind = takeOptions(command, rest);
  if (rest[0] === '--') data.push(...rest.splice(0).slice(1));
  const [unexpected] = rest;
  const odd = data.findIndex((text) => text.startsWith('-'));
  if (unexpected !== undefined && !unexpected.startsWith('-') && odd >= 0) {
    throw new UsageError(
      `too many arguments: ${JSON.stringify(unexpected)}`,
      `${JSON.stringify(data[odd])} is in the position of the ${odd === 0 ? 'key' : 'value'}, so it was not parsed as an option`,
      `put options before the key or ${second === undefined ? 'after it' : 'after the value'}; eraft ${command.name()} --help lists the options`,
    );
  }
  return [command.name(), ...options, ...behind, ...rest, ...(data.length === 0 ? [] : ['--', ...data])];
}

/**
 * Removes the second operand from the front of `remaining` and returns it, if there is one.
 *
 * @param acceptsAnyText - If true, the operand may be spelled like an option. If false, such text is an option.
 */
function takeSecond(command: Command, rest: string[], anything: boolean): string[] {
  const [next] = rest;
  if (next === undefined) return [];
  if (next === '--' && rest.length === 2) return rest.splice(0, 2).slice(1); // put KEY -- VALUE
  if (readsFile(command, rest)) return [];
  if (!anything && looksLikeOption(command, next)) return [];
  return rest.splice(0, 1);
}

/**
 * Detects the form `put KEY --file PATH`. An untrusted value cannot trigger it, because a value is a single argument,
 * while this form needs `--file` followed by a path, with only options after them.
 */
function readsFile(command: Command, rest: readonly string[]): boolean {
  const left = [...rest];
  const options = takeOptions(command, left);
  const at = options.indexOf('--file');
  return left.length === 0 && at >= 0 && at + 1 < options.length;
}

/** Removes the leading options, with their values, from `remaining` and returns them. */
function takeOptions(command: Command, rest: string[]): string[] {
  const taken: string[] = [];
  for (let next = rest[0]; next !== undefined; next = rest[0]) {
    const option = optionOf(command, next);
    if (option === undefined) break;
    taken.push(...rest.splice(0, option.required && !next.includes('=') ? 2 : 1));
  }
  return taken;
}

function looksLikeOption(command: Command, text: string | undefined): boolean {
  return text !== undefined && optionOf(command, text) !== undefined;
}

const HELP = { required: false } as const;

function optionOf(command: Command, text: string): Pick<Option, 'required'> | undefined {
  if (text === '--help' || text === '-h') return HELP;
  const name = text.startsWith('--') ? text.split('=', 1)[0] : text;
  return command.options.find((option) => option.long === name || option.short === name);
}
