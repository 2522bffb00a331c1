// `eraft watch`: prints changes to keys as they happen.

import { formatTupleKey } from '../../base/tuple-text.js';
import type { Client } from '../../client/client.js';
import type { Change, ChangeBatch, WatchOptions } from '../../client/key-value.js';
import { changeToJson } from '../../client/watch/change-json.js';
import { type Highlights, writeHighlighted } from '../colour.js';
import { ColumnFormatter } from '../columns.js';
import type { CliCommand } from '../command.js';
import { asUsageError } from '../exit.js';
import type { Io } from '../io.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import {
  addRangeFlags,
  explainForbiddenRange,
  hexKeyOption,
  keyFromArgument,
  type RangeFlags,
  rangeFromFlags,
  tupleKeyOption,
} from './key-options.js';
import { type EncodingFlags, outputEncodingFromOptions } from './value-options.js';

interface WatchFlags extends ClientFlags, EncodingFlags, RangeFlags {
  readonly initial?: boolean;
  readonly cursor?: string;
}

const HIGHLIGHTS: Highlights = { green: /^put/, red: /^delete/, yellow: /^(ready|reset)/ };

/** A disconnection is reported only after this long, so that a normal failover to another node stays silent. */
const OUTAGE_NOTICE_MS = 2_000;

/**
 * Reports lost connections on stderr. A watch waits indefinitely for the cluster, so an outage would otherwise look
 * like a period without changes.
 */
function reportOutages(client: Client, { stderr }: Io): void {
  let timer: NodeJS.Timeout | undefined;
  let reported = false;
  const reportOutage = (): void => {
    reported = true;
    stderr.write(
      'eraft: connection lost; waiting for the cluster. If the cluster was restored from a backup, restart this command\n',
    );
  };
  client.on('state', (state) => {
    clearTimeout(timer);
    if (state === 'connecting') timer = setTimeout(reportOutage, OUTAGE_NOTICE_MS).unref();
    if (state === 'connected' && reported) stderr.write('eraft: reconnected; the watch resumes where it left off\n');
    reported = false;
  });
}

async function watch(key: string | undefined, flags: WatchFlags, io: Io): Promise<void> {
  const encoding = outputEncodingFromOptions(flags);
  const formatBatch = encoding === 'json' ? formatJsonBatch : textBatchFormatter(new ColumnFormatter(io, encoding));
  const options: WatchOptions = { ...rangeFromFlags(flags), initial: flags.initial, cursor: flags.cursor };
  if (key !== undefined) options.key = keyFromArgument(key, flags);
  await withClient(flags, io, async (client) => {
    reportOutages(client, io);
    try {
      for await (const batch of client.watch(options).batches())
        if (!(await writeHighlighted(io, flags, formatBatch(batch), HIGHLIGHTS))) return;
    } catch (error) {
      throw asUsageError(key === undefined ? explainForbiddenRange(error, flags) : error, 'watch');
    }
  });
}

function formatJsonBatch({ changes, cursor }: ChangeBatch<Uint8Array, Uint8Array>): string {
  const toJson = (change: Change<Uint8Array, Uint8Array>) => ({
    ...changeToJson(change),
    tuple: 'key' in change ? formatTupleKey(change.key) : undefined,
  });
  return `${JSON.stringify({ changes: changes.map(toJson), cursor })}\n`;
}

function textBatchFormatter(columns: ColumnFormatter): (batch: ChangeBatch<Uint8Array, Uint8Array>) => string {
  const formatChange = (change: Change<Uint8Array, Uint8Array>): string => {
    if (change.type === 'delete') return `delete\t${columns.key(change.key)}\n`;
    if (change.type !== 'put') return `${change.type}\n`;
    return `put\t${columns.key(change.key)}\t${change.collection ? `(${change.collection})` : columns.value(change.value)}\n`;
  };
  return ({ changes }) => changes.map(formatChange).join('');
}

export function addWatchCommand(program: CliCommand): void {
  addRangeFlags(addClientFlags(program.command('watch').argument('[key]', 'watch only this key')))
    .description('print changes as they happen, until Ctrl-C')
    .option('--initial', "first print the current keys and values, followed by 'ready'")
    .option('--cursor <cursor>', 'resume after this cursor, taken from earlier --json output')
    .option('--hex', 'print bytes in hexadecimal')
    .option('--base64', 'print bytes as base64')
    .option('--json', 'print a line of JSON for each batch of changes, with revisions, TTLs and the cursor')
    .addOption(hexKeyOption('key arguments'))
    .addOption(tupleKeyOption())
    .run(watch);
}
