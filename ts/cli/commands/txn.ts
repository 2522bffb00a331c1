// `eraft txn`: runs a transaction that is written like the body of POST /v1/transact.
import { EraftError } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import type { CliCommand } from '../command.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write, writeResultLine } from '../io.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import { entryToJson } from './reads.js';
import { readValue } from './value-options.js';

interface TxnFlags extends ClientFlags {
  readonly file?: string;
}

const EXAMPLE = '{"when":[{"key":"a","exists":false}],"ops":[{"put":"a","value":"1"}]}';

async function readTransaction(argument: string | undefined, { file }: TxnFlags, io: Io) {
  const text = argument ?? (file === undefined ? '-' : undefined);
  if (text === '-' && io.stdin.isTTY === true)
    await write(io.stderr, `Type the transaction, and then Ctrl-D. For example:\n${EXAMPLE}\n`);
  const body = await readValue(text, file, io);
  const { parseTransaction } = await import('../../server/http/transact.js');
  try {
    return parseTransaction(body);
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    throw new UsageError('invalid transaction', error.message, `pass JSON such as ${EXAMPLE}, or --file with a path`);
  }
}

/** Describes the result of one operation: a delete, an append, an increment or a put. */
function describeResult(result: object): string {
  if ('deleted' in result) return `deleted ${formatCount(Number(result.deleted), 'key')}`;
  if ('length' in result) return formatCount(Number(result.length), 'byte');
  return 'value' in result ? String(result.value) : 'stored';
}

async function txn(argument: string | undefined, flags: TxnFlags, io: Io): Promise<ExitCode> {
  const { operations, when } = await readTransaction(argument, flags, io);
  const result = await withClient(flags, io, (client) => client.transact(operations, { when }));
  if (result.ok) {
    const lines = result.results.map((each, index) => `ops[${index}]: ${describeResult(each)}`);
    await writeResultLine(io, flags, result, [`revision ${result.revision}`, ...lines].join('\n'));
    return EXIT.ok;
  }
  const failed = result.failed.map(({ index, current }) => ({ index, current: current ? entryToJson(current) : null }));
  const lines = failed.map(
    ({ index, current }) =>
      `not changed: when[${index}] is not met${current ? `; the key is at revision ${current.revision}` : ''}`,
  );
  await writeResultLine(io, flags, { ok: false, failed }, lines.join('\n'));
  return EXIT.conditionNotMet;
}

export function addTxnCommand(program: CliCommand): void {
  addClientFlags(program.command('txn'))
    .argument('[json]', 'the transaction (default: standard input)')
    .description('apply several writes atomically if conditions are met; exit code 4 if they are not')
    .option('--file <path>', 'read the transaction from a file')
    .option('--json', 'print JSON')
    .addHelpText('after', `\nThe format is that of POST /v1/transact (docs/reference/http.md):\n\`${EXAMPLE}\``)
    .run(txn);
}
