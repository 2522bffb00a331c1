// `eraft get`, `scan` and `count`.

import { toJsonBytes } from '../../base/bytes.js';
import { formatTupleKey, parseTupleKey } from '../../base/tuple-text.js';
import type { Entry, KeyValue, ReadOptions, ScanOptions } from '../../client/key-value.js';
import { type Highlights, writeHighlighted } from '../colour.js';
import { ColumnFormatter } from '../columns.js';
import type { CliCommand } from '../command.js';
import { asUsageError, EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write, writeResultLine } from '../io.js';
import { Option } from '../libraries/commander.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import {
  addRangeFlags,
  explainForbiddenRange,
  hexKeyOption,
  type KeyFlags,
  keyFromArgument,
  type RangeFlags,
  rangeFromFlags,
  tupleKeyOption,
} from './key-options.js';
import { integerArgument } from './number-options.js';
import { type EncodingFlags, outputEncodingFromOptions } from './value-options.js';

interface ReadFlags extends ClientFlags, EncodingFlags, KeyFlags {
  readonly consistency?: string;
}

interface ScanFlags extends ReadFlags, RangeFlags {
  readonly limit?: string;
  readonly reverse?: boolean;
  readonly keysOnly?: boolean;
  readonly snapshot?: boolean;
  readonly page?: boolean;
  readonly cursor?: string;
}

/** An entry's value is undefined with --keys-only. */
type BinaryEntry = Entry<Uint8Array, Uint8Array | undefined>;

const PAGE_ENTRIES_DEFAULT = 100;
const KEY_HIGHLIGHTS: Highlights = { cyan: /^[^\t\n]+(?=\t)/ };
const CONSISTENCY_FLAG = [
  '--consistency <linearizable|stale>',
  'read consistency: linearizable reads the latest data; stale reads the replica on the contacted node',
  'linearizable',
] as const;

export function entryToJson({ key, value, revision, ttlMs, collection }: BinaryEntry) {
  return {
    key: toJsonBytes(key),
    tuple: formatTupleKey(key),
    value: value === undefined || collection ? undefined : toJsonBytes(value),
    collection,
    revision,
    ttlMs,
  };
}

const formatJsonEntry = (entry: BinaryEntry): string => `${JSON.stringify(entryToJson(entry))}\n`;

export async function reportMissingKey(keyText: string, flags: KeyFlags, io: Io): Promise<ExitCode> {
  const hint = !flags.tupleKey && parseTupleKey(keyText) ? '. If it is a tuple, add --tuple-key' : '';
  await write(io.stderr, `eraft: the key ${JSON.stringify(keyText)} does not exist${hint}\n`);
  return EXIT.conditionNotMet;
}

function addReadFlags(command: CliCommand): CliCommand {
  return addClientFlags(command)
    .option(...CONSISTENCY_FLAG)
    .option('--hex', 'print bytes in hexadecimal')
    .option('--base64', 'print bytes as base64')
    .option('--json', 'print JSON, including the revision and the remaining TTL')
    .addOption(hexKeyOption('key arguments'))
    .addOption(tupleKeyOption());
}

function parseReadOptions({ consistency = 'linearizable' }: ReadFlags): ReadOptions {
  if (consistency === 'linearizable' || consistency === 'stale') return { consistency };
  throw new UsageError(
    `unknown consistency ${JSON.stringify(consistency)}`,
    'only two consistency levels are supported',
    'use linearizable or stale',
  );
}

async function get(keyText: string, flags: ReadFlags, io: Io): Promise<ExitCode> {
  const encoding = outputEncodingFromOptions(flags);
  const options = parseReadOptions(flags);
  const key = keyFromArgument(keyText, flags);
  const entry = await withClient(flags, io, (client) => client.getEntry(key, options));
  if (entry === undefined) return reportMissingKey(keyText, flags, io);
  if (encoding === 'json') {
    await write(io.stdout, formatJsonEntry(entry));
  } else if (encoding === 'text') {
    await write(io.stdout, io.stdout.isTTY ? `${new ColumnFormatter(io, encoding).text(entry.value)}\n` : entry.value);
  } else {
    await write(io.stdout, `${Buffer.from(entry.value).toString(encoding)}\n`);
  }
  return EXIT.ok;
}

function parseScanOptions(flags: ScanFlags): ScanOptions {
  const options: ScanOptions = { ...parseReadOptions(flags), ...rangeFromFlags(flags) };
  if (flags.limit !== undefined) options.limit = integerArgument('--limit', flags.limit, 1);
  if (flags.reverse === true) options.reverse = true;
  if (flags.keysOnly === true) options.keysOnly = true;
  if (flags.snapshot === true) options.snapshot = true;
  return options;
}

/** Returns a function that prints one line per entry: JSON, or the key, a tab and the value. */
function entryPrinter(flags: ScanFlags, io: Io): (entries: readonly BinaryEntry[]) => Promise<boolean> {
  const encoding = outputEncodingFromOptions(flags);
  if (encoding === 'json') return (entries) => write(io.stdout, entries.map(formatJsonEntry).join(''));
  const columns = new ColumnFormatter(io, encoding);
  const formatEntry = (entry: BinaryEntry): string => {
    const key = columns.key(entry.key);
    if (entry.value === undefined) return `${key}\n`;
    return `${key}\t${entry.collection ? `(${entry.collection})` : columns.value(entry.value)}\n`;
  };
  return (entries) => writeHighlighted(io, flags, entries.map(formatEntry).join(''), KEY_HIGHLIGHTS);
}

async function printPage(client: KeyValue, options: ScanOptions, flags: ScanFlags, io: Io): Promise<void> {
  const { entries, cursor } = await client
    .scan({ limit: PAGE_ENTRIES_DEFAULT, ...options, cursor: flags.cursor })
    .page();
  if (flags.json === true) {
    const page = { entries: entries.map(entryToJson), cursor };
    await write(io.stdout, `${JSON.stringify(page)}\n`);
    return;
  }
  await entryPrinter(flags, io)(entries);
  if (cursor !== undefined) await write(io.stderr, `eraft: for the next page, repeat with --cursor ${cursor}\n`);
}

async function scan(flags: ScanFlags, io: Io): Promise<void> {
  const print = entryPrinter(flags, io); // rejects conflicting flags before connecting
  const options = parseScanOptions(flags);
  await withClient(flags, io, async (client) => {
    if (flags.page === true || flags.cursor !== undefined) return printPage(client, options, flags, io);
    for await (const entries of client.scan(options).pages()) if (!(await print(entries))) return;
  }).catch((error: unknown) => {
    throw explainForbiddenRange(asUsageError(error, 'scan'), flags);
  });
}

async function count(flags: ScanFlags, io: Io): Promise<void> {
  const options = { ...parseReadOptions(flags), ...rangeFromFlags(flags), snapshot: flags.snapshot === true };
  const total = await withClient(flags, io, (client) => client.count(options)).catch((error: unknown) => {
    throw explainForbiddenRange(error, flags);
  });
  await writeResultLine(io, flags, { count: total }, String(total));
}

export function addReadCommands(program: CliCommand): void {
  addReadFlags(program.command('get <key>'))
    .description('print the value of a key; exit code 4 if it does not exist')
    .run(get);
  addRangeFlags(addReadFlags(program.command('scan').description('print keys and values, sorted by key')))
    .option('--limit <number>', 'print at most this many entries')
    .option('--reverse', 'scan in descending key order')
    .option('--keys-only', 'omit the values')
    .option('--page', `print one page of --limit entries (default ${PAGE_ENTRIES_DEFAULT}), and the cursor of the next`)
    .option('--cursor <cursor>', 'print the page at this cursor, from a scan of the same range and direction')
    .addOption(
      new Option('--snapshot', 'read all entries from one point-in-time snapshot').conflicts(['page', 'cursor']),
    )
    .run(scan);
  addRangeFlags(addClientFlags(program.command('count')))
    .description('print the number of keys, or of those in a range')
    .option(...CONSISTENCY_FLAG)
    .option('--snapshot', 'count the keys of one point-in-time snapshot')
    .option('--json', 'print JSON')
    .addOption(hexKeyOption('key arguments'))
    .addOption(tupleKeyOption())
    .run(count);
}
