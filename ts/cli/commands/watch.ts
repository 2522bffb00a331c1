// `eraft watch`: prints changes to keys as they happen.

import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import type { Change, ChangeBatch, WatchOptions } from '../../client/key-value.js';
import { jsonChange } from '../../client/watches/change-json.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import {
  type ClientFlags,
  type Encoded,
  type EncodingFlags,
  encodingOf,
  explainForbiddenRange,
  keyOf,
  type RangeFlags,
  rangeOf,
  withClient,
  withClientFlags,
  withRangeFlags,
} from './shared.js';

interface WatchFlags extends ClientFlags, EncodingFlags, RangeFlags {
  readonly initial?: boolean;
  readonly cursor?: string;
}

/** A disconnection is reported only after this long, so that a normal failover to another node stays silent. */
const OUTAGE_MS = 2_000;

/**
 * Reports lost connections on stderr. A watch waits indefinitely for the cluster, so an outage would otherwise look
 * like a period without changes.
 */
function tellOutages(client: Client, { stderr }: Io): void {
  let timer: NodeJS.Timeout | undefined;
  let isTold = false;
  const tell = (): void => {
    isTold = true;
    stderr.write('eraft: connection lost; waiting for the cluster. If the cluster was restored from a backup, restart this command\n');
  };
  client.on('state', (state) => {
    clearTimeout(timer);
    if (state === 'connecting') timer = setTimeout(tell, OUTAGE_MS).unref();
    if (state === 'connected' && isTold) stderr.write('eraft: reconnected; the watch resumes where it left off\n');
    isTold = false;
  });
}

async function watch(key: string | undefined, flags: WatchFlags, io: Io): Promise<ExitCode> {
  const how = encodingOf(flags);
  const options: WatchOptions = { ...rangeOf(flags), initial: flags.initial, cursor: flags.cursor };
  if (key !== undefined) options.key = keyOf(key, flags.hexKey);
  await withClient(flags, io, async (client) => {
    tellOutages(client, io);
    try {
      for await (const batch of client.watch(options).batches())
        if (!(await write(io.stdout, linesOf(batch, how)))) return;
    } catch (error) {
      if (error instanceof TypeError || error instanceof RangeError)
        throw new UsageError('invalid watch options', error.message, 'eraft watch --help lists the options');
      throw key === undefined ? explainForbiddenRange(error, flags) : error;
    }
  });
  return EXIT.ok;
}

function linesOf({ changes, cursor }: ChangeBatch<Uint8Array, Uint8Array>, how: Encoded | 'json'): string {
  if (how === 'json') return `${JSON.stringify({ changes: changes.map(jsonChange), cursor })}\n`;
  const shown = (bytes: Uint8Array): string => `\t${Buffer.from(bytes).toString(how === 'text' ? 'utf8' : how)}`;
  const line = (change: Change<Uint8Array, Uint8Array>): string =>
    `${change.type}${'key' in change ? shown(change.key) : ''}${'value' in change ? shown(change.value) : ''}\n`;
  return changes.map(line).join('');
}

export function addWatch(program: Command, io: Io, run: (action: Action) => void): void {
  withRangeFlags(withClientFlags(program.command('watch').argument('[key]', 'watch only this key')))
    .description('print changes as they happen, until Ctrl-C')
    .option('--initial', "first print the current keys and values, followed by 'ready'")
    .option('--cursor <cursor>', 'resume after this cursor, taken from earlier --json output')
    .option('--hex', 'print bytes in hexadecimal')
    .option('--base64', 'print bytes as base64')
    .option('--json', 'print a line of JSON for each batch of changes, with revisions and the cursor')
    .option('--hex-key', 'parse key arguments as hexadecimal')
    .action((key: string | undefined, flags: WatchFlags) => run(() => watch(key, flags, io)));
}
