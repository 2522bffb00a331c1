// `eraft delete`: deletes one key, or a range of keys after a confirmation.
import { formatCount } from '../../base/format.js';
import type { CliCommand } from '../command.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, prompt, write, writeResultLine } from '../io.js';
import { addClientFlags, type ClientFlags, resolveEndpoints, withClient } from './client-options.js';
import {
  addRangeFlags,
  explainForbiddenRange,
  hexKeyOption,
  keyFromArgument,
  type RangeFlags,
  rangeFromFlags,
  rejectUnsetBound,
  tupleKeyOption,
} from './key-options.js';

interface DeleteFlags extends ClientFlags, RangeFlags {
  readonly all?: boolean;
  readonly yes?: boolean;
}

/** Returns the range flags that are set, with their values. */
function boundsOf({ prefix, from, to }: RangeFlags): (readonly [flag: string, value: string])[] {
  const bounds = Object.entries({ '--prefix': prefix, '--from': from, '--to': to });
  return bounds.flatMap(([flag, value]) => (value === undefined ? [] : [[flag, value] as const]));
}

function validateSelection(key: string | undefined, flags: DeleteFlags): void {
  const bounds = boundsOf(flags);
  const selections = [key !== undefined, bounds.length > 0, flags.all === true].filter(Boolean).length;
  if (selections !== 1) {
    throw new UsageError(
      selections === 0 ? 'nothing to delete' : 'a key, a range and --all cannot be combined',
      'delete needs exactly one selection of keys',
      'specify a key, a range (--prefix, --from, --to), or --all',
    );
  }
  for (const [flag, value] of bounds) rejectUnsetBound(flag, value, 'delete');
}

async function reportDeleted(result: { count: number; revision?: number }, flags: DeleteFlags, io: Io) {
  await writeResultLine(io, flags, result, `deleted ${formatCount(result.count, 'key')}`);
  return EXIT.ok;
}

async function deleteRange(flags: DeleteFlags, io: Io): Promise<ExitCode> {
  const range = flags.all === true ? { gte: '' } : rangeFromFlags(flags);
  if (flags.yes !== true && !(io.stdin.isTTY === true && io.stderr.isTTY === true)) {
    throw new UsageError(
      'deleting a range of keys needs a confirmation',
      'there is no terminal on which to ask',
      'check the range with eraft count, and add --yes',
    );
  }
  return withClient(flags, io, async (client) => {
    if (flags.yes !== true) {
      const count = await client.count(rangeFromFlags(flags)).catch((error: unknown) => {
        throw explainForbiddenRange(error, flags);
      });
      if (count === 0) return reportDeleted({ count }, flags, io);
      const bounds = boundsOf(flags).map(([flag, value]) => `${flag} ${JSON.stringify(value)}`);
      const keys = `${formatCount(count, 'key')} (${bounds.join(' ') || 'ALL keys'})`;
      const answer = await prompt(io, `Delete ${keys} on ${resolveEndpoints(flags, io).join(',')}? [y/N] `);
      if (!/^y(es)?$/i.test(answer)) {
        await write(io.stderr, 'eraft: cancelled; nothing was deleted\n');
        return EXIT.failure;
      }
    }
    return reportDeleted(await client.deleteRange(range), flags, io);
  });
}

async function deleteKeys(keyText: string | undefined, flags: DeleteFlags, io: Io): Promise<ExitCode> {
  validateSelection(keyText, flags);
  if (keyText === undefined) return deleteRange(flags, io);
  const key = keyFromArgument(keyText, flags);
  const { revision, previous } = await withClient(flags, io, (client) => client.delete(key, { previous: true }));
  return reportDeleted({ revision, count: previous === undefined ? 0 : 1 }, flags, io);
}

export function addDeleteCommand(program: CliCommand): void {
  addRangeFlags(addClientFlags(program.command('delete').alias('del').argument('[key]')))
    .description('delete a key or a range of keys, and print how many existed')
    .option('--all', 'delete every key')
    .option('-y, --yes', 'delete a range without asking; required without a terminal')
    .option('--json', 'print JSON')
    .addOption(hexKeyOption('key arguments'))
    .addOption(tupleKeyOption())
    .run(deleteKeys);
}
