// `eraft get` and `eraft scan`.
import type { Command } from 'commander';
import { jsonBytes } from '../../base/bytes.js';
import type { ReadOptions, ScanOptions } from '../../client/key-value.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import {
  type ClientFlags,
  type EncodingFlags,
  encodingOf,
  explainForbiddenRange,
  keyOf,
  type RangeFlags,
  rangeOf,
  wholeNumber,
  withClient,
  withClientFlags,
  withRangeFlags,
} from './shared.js';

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

function withReadFlags(command: Command): Command {
  return withClientFlags(command)
    .option('--consistency <kind>', 'linearizable reads the latest data; stale reads the local copy on the contacted node', 'linearizable')
    .option('--hex', 'print bytes in hexadecimal')
    .option('--base64', 'print bytes as base64')
    .option('--json', 'print JSON, including the revision')
    .option('--hex-key', 'parse key arguments as hexadecimal');
}

function readOptionsOf({ consistency }: ReadFlags): ReadOptions {
  if (consistency === undefined || consistency === 'linearizable' || consistency === 'stale') {
    return consistency === undefined ? {} : { consistency };
  }
  throw new UsageError(
    `unknown consistency ${JSON.stringify(consistency)}`,
    'only two consistency levels are supported',
    'use linearizable or stale',
  );
}

async function get(given: string, flags: ReadFlags, io: Io): Promise<ExitCode> {
  const how = encodingOf(flags);
  const options = readOptionsOf(flags);
  const key = keyOf(given, flags.hexKey);
  const entry = await withClient(flags, io, (client) => client.getEntry(key, options));
  if (entry === undefined) {
    await write(io.stderr, `eraft: the key ${JSON.stringify(given)} does not exist\n`);
    return EXIT.notFound;
  }
  if (how === 'json') {
    const shown = { key: jsonBytes(entry.key), value: jsonBytes(entry.value), revision: entry.revision };
    await write(io.stdout, `${JSON.stringify(shown)}\n`);
  } else if (how === 'text') {
    await write(io.stdout, entry.value);
    if (io.stdout.isTTY === true) await write(io.stdout, '\n');
  } else {
    await write(io.stdout, `${Buffer.from(entry.value).toString(how)}\n`);
  }
  return EXIT.ok;
}

function scanOptionsOf(flags: ScanFlags): ScanOptions {
  const options: ScanOptions = { ...readOptionsOf(flags), ...rangeOf(flags) };
  if (flags.limit !== undefined) options.limit = wholeNumber('--limit', flags.limit, 1);
  if (flags.reverse === true) options.reverse = true;
  if (flags.keysOnly === true) options.keysOnly = true;
  if (flags.snapshot === true) options.snapshot = true;
  return options;
}

/**
 * Prints one line per entry: the key, a tab and the value. Newlines are not escaped, so use --json for data that
 * contains them.
 */
async function scan(flags: ScanFlags, io: Io): Promise<ExitCode> {
  const how = encodingOf(flags);
  const options = scanOptionsOf(flags);
  const shown = (bytes: Uint8Array): string =>
    Buffer.from(bytes).toString(how === 'text' || how === 'json' ? 'utf8' : how);
  await withClient(flags, io, async (client) => {
    for await (const page of client.scan(options).pages()) {
      const lines = page.map(({ key, value, revision }) => {
        if (how === 'json') {
          const rest = flags.keysOnly === true ? {} : { value: jsonBytes(value) };
          return JSON.stringify({ key: jsonBytes(key), ...rest, revision });
        }
        return flags.keysOnly === true ? shown(key) : `${shown(key)}\t${shown(value)}`;
      });
      if (lines.length > 0) await write(io.stdout, `${lines.join('\n')}\n`);
      if (io.stdout.destroyed) return;
    }
  }).catch((error: unknown) => {
    throw explainForbiddenRange(error, flags);
  });
  return EXIT.ok;
}

export function addReads(program: Command, io: Io, run: (action: Action) => void): void {
  withReadFlags(
    program.command('get').argument('<key>').description('print the value of a key; exit code 4 if it does not exist'),
  ).action((key: string, flags: ReadFlags) => run(() => get(key, flags, io)));
  withRangeFlags(withReadFlags(program.command('scan').description('print keys and values, sorted by key')))
    .option('--limit <number>', 'print at most this many entries')
    .option('--reverse', 'scan in descending key order')
    .option('--keys-only', 'omit the values')
    .option('--snapshot', 'read all entries from one point-in-time snapshot')
    .action((flags: ScanFlags) => run(() => scan(flags, io)));
}
