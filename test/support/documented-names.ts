// Whether eraft has the commands and options that a text names.
import assert from 'node:assert/strict';
import type { Command } from 'commander';
import { PROCESS_IO } from '../../ts/cli/io.js';
import { buildProgram } from '../../ts/cli/program.js';

const PROGRAM = buildProgram(PROCESS_IO, () => undefined);

export function optionsIn(text: string): string[] {
  return text.match(/(?<![\w-])--[a-z][a-z-]*/g) ?? [];
}

/** The command that a line such as `npx eraft node list --json` names, and the words behind it. */
function split(line: string): [Command, string[]] {
  const words = line.replace(/^(npx )?eraft /, '').split(/\s+/);
  for (let command = PROGRAM; ; words.shift()) {
    const below = command.commands.find((each) => each.name() === words[0]);
    if (below === undefined) return [command, words];
    command = below;
  }
}

/** Whether this is a command of eraft with nothing but options, and capitals in the place of values. */
export function isName(line: string): boolean {
  return /^(npx )?eraft /.test(line) && split(line)[1].every((word) => /^(--[a-z-]+|[A-Z]+|…)$/.test(word));
}

export function checkOptions(line: string): void {
  const [command] = split(line);
  const known = ['--help', ...command.options.flatMap(({ long, short }) => [long, short])];
  for (const option of optionsIn(line)) assert.ok(known.includes(option), `${line}: there is no ${option}`);
}

/** Whether any command has this option. */
export function isOption(name: string, command = PROGRAM): boolean {
  return command.options.some(({ long }) => long === name) || command.commands.some((each) => isOption(name, each));
}
