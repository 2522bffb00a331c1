// `eraft get` and `eraft scan`.
import type { Command } from 'commander';
import { toJsonBytes } from '../../base/bytes.js';
import type { ReadOptions, ScanOptions } from '../../client/key-value.js';
import { type CommandAction, EXIT, type ExitCode, UsageError } from '../exit.js';
import { formatColumn, type Io, write } from '../io.js';
import {
  addClientFlags,
  addRangeFlags,
  type ClientFlags,
  type EncodingFlags,
  explainForbiddenRange,
  integerArgument,
  keyFromArgument,
  outputEncodingFromOptions,
  type RangeFlags,
  rangeFromOptions,
  withClient,
} from './client-options.js';

interface ReadFlags extends ClientFlags, EncodingFlags {
  readonly consistency?: string;
  readonly hexKey?: boolean;
}

interface ScanFlags extends ReadFlags, RangeFlags {
  readonly limit?: string;
  readonly reverse?: boolean;
  readonly keysOnly?: boolean;
  readonly snapshot?: boolean;
}

function addReadFlags(command: Command): Command {
  return addClientFlags(command)
    .option(
      '--consistency <kind>',
      'read consistency: linearizable reads the latest data; stale reads the replica on the contacted node',
      'linearizable',
    )
    .option('--hex', 'print bytes in hexadecimal')
    .option('--base64', 'print bytes as base64')
    .option('--json', 'print JSON, including the revision')
    .option('--hex-key', 'parse key arguments as hexadecimal');
}

function parseReadOptions({ consistency }: ReadFlags): ReadOptions {
  if (consistency === undefined || consistency === 'linearizable' || consistency === 'stale') {
    return consistency === undefined ? {} : { consistency };
  }
  throw new UsageError(
    `unknown consistency ${JSON.stringify(consistency)}`,
    'only two consistency levels are supported',
    'use linearizable or stale',
  );
}

async function get(keyText: string, flags: ReadFlags, io: Io): Promise<ExitCode> {
  const encoding = outputEncodingFromOptions(flags);
  const options = parseReadOptions(flags);
  const key = keyFromArgument(keyText, flags.hexKey);
  const entry = await withClient(flags, io, (client) => client.getEntry(key, options));
  if (entry === undefined) {
    await write(io.stderr, `eraft: the key ${JSON.stringify(keyText)} does not exist\n`);
    return EXIT.notFound;
  }
  if (encoding === 'json') {
    const json = { key: toJsonBytes(entry.key), value: toJsonBytes(entry.value), revision: entry.revision };
    await write(io.stdout, `${JSON.stringify(json)}\n`);
  } else if (encoding === 'text') {
    await write(io.stdout, entry.value);
    if (io.stdout.isTTY === true) await write(io.stdout, '\n');
  } else {
    await write(io.stdout, `${Buffer.from(entry.value).toString(encoding)}\n`);
  }
  return EXIT.ok;
}

function parseScanOptions(flags: ScanFlags): ScanOptions {
  const options: ScanOptions = { ...parseReadOptions(flags), ...rangeFromOptions(flags) };
  if (flags.limit !== undefined) options.limit = integerArgument('--limit', flags.limit, 1);
  if (flags.reverse === true) options.reverse = true;
  if (flags.keysOnly === true) options.keysOnly = true;
  if (flags.snapshot === true) options.snapshot = true;
  return options;
}

/**
 * Prints one line per entry: the key, a tab and the value. Newlines are escaped only on a terminal, so programs should
 * use --json for data that contains them.
 */
async function scan(flags: ScanFlags, io: Io): Promise<ExitCode> {
  const encoding = outputEncodingFromOptions(flags);
  const options = parseScanOptions(flags);
  await withClient(flags, io, async (client) => {
    for await (const page of client.scan(options).pages()) {
      const lines = page.map(({ key, value, revision }) => {
        if (encoding === 'json') {
          const valueField = flags.keysOnly === true ? {} : { value: toJsonBytes(value) };
          return JSON.stringify({ key: toJsonBytes(key), ...valueField, revision });
        }
        const columns = flags.keysOnly === true ? [key] : [key, value];
        return columns.map((bytes) => formatColumn(io.stdout, bytes, encoding)).join('\t');
      });
      if (lines.length > 0) await write(io.stdout, `${lines.join('\n')}\n`);
      if (io.stdout.destroyed) return;
    }
  }).catch((error: unknown) => {
    throw explainForbiddenRange(error, flags);
  });
  return EXIT.ok;
}

export function addReadCommands(program: Command, io: Io, run: (action: CommandAction) => void): void {
  addReadFlags(
    program.command('get').argument('<key>').description('print the value of a key; exit code 4 if it does not exist'),
  ).action((key: string, flags: ReadFlags) => run(() => get(key, flags, io)));
  addRangeFlags(addReadFlags(program.command('scan').description('print keys and values, sorted by key')))
    .option('--limit <number>', 'print at most this many entries')
    .option('--reverse', 'scan in descending key order')
    .option('--keys-only', 'omit the values')
    .option('--snapshot', 'read all entries from one point-in-time snapshot')
    .action((flags: ScanFlags) => run(() => scan(flags, io)));
}
