// `eraft get`, `scan` and `count`.

import { toJsonBytes } from '../../base/bytes.js';
import type { Entry, KeyValue, ReadOptions, ScanOptions } from '../../client/key-value.js';
import { type Highlights, writeHighlighted } from '../colour.js';
import type { CliCommand } from '../command.js';
import { asUsageError, EXIT, type ExitCode, UsageError } from '../exit.js';
import { formatColumn, type Io, write, writeResultLine } from '../io.js';
import { Option } from '../libraries/commander.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import {
  addRangeFlags,
  explainForbiddenRange,
  keyFromArgument,
  type RangeFlags,
  rangeFromOptions,
} from './key-options.js';
import { integerArgument } from './number-options.js';
import { type EncodingFlags, outputEncodingFromOptions } from './value-options.js';

interface ReadFlags extends ClientFlags, EncodingFlags {
  readonly consistency?: string;
  readonly hexKey?: boolean;
}

interface ScanFlags extends ReadFlags, RangeFlags {
  readonly limit?: string;
  readonly reverse?: boolean;
  readonly keysOnly?: boolean;
  readonly snapshot?: boolean;
  readonly page?: boolean;
  readonly cursor?: string;
}

type BinaryEntry = Entry<Uint8Array, Uint8Array>;

const PAGE_ENTRIES_DEFAULT = 100;
const KEY_HIGHLIGHTS: Highlights = { cyan: /^[^\t\n]+(?=\t)/ };
const CONSISTENCY_FLAG = [
  '--consistency <linearizable|stale>',
  'read consistency: linearizable reads the latest data; stale reads the replica on the contacted node',
  'linearizable',
] as const;

export function entryToJson({ key, value, revision, ttlMs, collection }: BinaryEntry, keysOnly = false) {
  return {
    key: toJsonBytes(key),
    value: keysOnly || collection ? undefined : toJsonBytes(value),
    collection,
    revision,
    ttlMs,
  };
}

export async function reportMissingKey(keyText: string, io: Io): Promise<ExitCode> {
  await write(io.stderr, `eraft: the key ${JSON.stringify(keyText)} does not exist\n`);
  return EXIT.notFound;
}

function addReadFlags(command: CliCommand): CliCommand {
  return addClientFlags(command)
    .option(...CONSISTENCY_FLAG)
    .option('--hex', 'print bytes in hexadecimal')
    .option('--base64', 'print bytes as base64')
    .option('--json', 'print JSON, including the revision and the remaining TTL')
    .option('--hex-key', 'parse key arguments as hexadecimal');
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
  const key = keyFromArgument(keyText, flags.hexKey);
  const entry = await withClient(flags, io, (client) => client.getEntry(key, options));
  if (entry === undefined) return reportMissingKey(keyText, io);
  if (encoding === 'json') {
    await write(io.stdout, `${JSON.stringify(entryToJson(entry))}\n`);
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
function printEntries(entries: readonly BinaryEntry[], flags: ScanFlags, io: Io): Promise<boolean> {
  const encoding = outputEncodingFromOptions(flags);
  const lines = entries.map((entry) => {
    if (encoding === 'json') return `${JSON.stringify(entryToJson(entry, flags.keysOnly))}\n`;
    if (entry.collection && !flags.keysOnly)
      return `${formatColumn(io.stdout, entry.key, encoding)}\t(${entry.collection})\n`;
    const columns = flags.keysOnly === true ? [entry.key] : [entry.key, entry.value];
    return `${columns.map((bytes) => formatColumn(io.stdout, bytes, encoding)).join('\t')}\n`;
  });
  return writeHighlighted(io, flags, lines.join(''), KEY_HIGHLIGHTS);
}

async function printPage(client: KeyValue, options: ScanOptions, flags: ScanFlags, io: Io): Promise<void> {
  const { entries, cursor } = await client
    .scan({ limit: PAGE_ENTRIES_DEFAULT, ...options, cursor: flags.cursor })
    .page();
  if (flags.json === true) {
    const page = { entries: entries.map((entry) => entryToJson(entry, flags.keysOnly)), cursor };
    await write(io.stdout, `${JSON.stringify(page)}\n`);
    return;
  }
  await printEntries(entries, flags, io);
  if (cursor !== undefined) await write(io.stderr, `eraft: for the next page, repeat with --cursor ${cursor}\n`);
}

async function scan(flags: ScanFlags, io: Io): Promise<void> {
  outputEncodingFromOptions(flags); // rejects conflicting flags before connecting
  const options = parseScanOptions(flags);
  await withClient(flags, io, async (client) => {
    if (flags.page === true || flags.cursor !== undefined) return printPage(client, options, flags, io);
    for await (const entries of client.scan(options).pages()) if (!(await printEntries(entries, flags, io))) return;
  }).catch((error: unknown) => {
    throw explainForbiddenRange(asUsageError(error, 'scan'), flags);
  });
}

/** Counts the keys of a range by scanning them without their values. */
export async function countKeys(client: KeyValue, flags: ScanFlags): Promise<number> {
  let total = 0;
  try {
    for await (const keys of client.scan({ ...parseScanOptions(flags), keysOnly: true }).pages()) total += keys.length;
  } catch (error) {
    throw explainForbiddenRange(error, flags);
  }
  return total;
}

async function count(flags: ScanFlags, io: Io): Promise<void> {
  const total = await withClient(flags, io, (client) => countKeys(client, flags));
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
    .option('--hex-key', 'parse key arguments as hexadecimal')
    .run(count);
}
