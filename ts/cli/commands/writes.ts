// The write commands: `eraft put`, `append`, `delete`, `increment`, `cas` and `touch`.
import type { Command } from 'commander';
import { toJsonBytes } from '../../base/bytes.js';
import { formatCount } from '../../base/format.js';
import type { KeyCondition, TtlOptions } from '../../client/key-value.js';
import { type CommandAction, EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import {
  addClientFlags,
  type ClientFlags,
  integerArgument,
  keyFromArgument,
  readValue,
  withClient,
} from './client-options.js';

interface WriteFlags extends ClientFlags {
  readonly hexKey?: boolean;
  readonly file?: string;
  readonly ttlMs?: string;
}

interface CasFlags extends WriteFlags {
  readonly ifRevision?: string;
  readonly ifValue?: string;
  readonly ifAbsent?: boolean;
  readonly ifPresent?: boolean;
}

/** Prints `json` if --json is set, and `text` otherwise. */
async function printResult(
  io: Io,
  flags: WriteFlags,
  json: Readonly<Record<string, unknown>>,
  text: string,
): Promise<void> {
  await write(io.stdout, flags.json === true ? `${JSON.stringify(json)}\n` : `${text}\n`);
}

function parseTtl({ ttlMs }: WriteFlags): TtlOptions {
  return { ttlMs: ttlMs === undefined ? undefined : integerArgument('--ttl-ms', ttlMs, 1) };
}

async function put(keyText: string, value: string | undefined, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyFromArgument(keyText, flags.hexKey);
  const bytes = await readValue(value, flags.file, io);
  const { revision } = await withClient(flags, io, (client) => client.put(key, bytes, parseTtl(flags)));
  await printResult(io, flags, { revision }, `revision ${revision}`);
  return EXIT.ok;
}

async function append(keyText: string, value: string | undefined, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyFromArgument(keyText, flags.hexKey);
  const bytes = await readValue(value, flags.file, io);
  const { revision, length } = await withClient(flags, io, (client) => client.append(key, bytes));
  await printResult(io, flags, { revision, length }, `revision ${revision}, ${formatCount(length, 'byte')}`);
  return EXIT.ok;
}

async function remove(keyText: string, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyFromArgument(keyText, flags.hexKey);
  const { revision } = await withClient(flags, io, (client) => client.delete(key));
  await printResult(io, flags, { revision }, `revision ${revision}`);
  return EXIT.ok;
}

async function increment(keyText: string, by: string | undefined, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyFromArgument(keyText, flags.hexKey);
  const delta = by === undefined ? 1 : integerArgument('<by>', by, Number.MIN_SAFE_INTEGER);
  const { revision, value } = await withClient(flags, io, (client) => client.increment(key, delta, parseTtl(flags)));
  await printResult(io, flags, { revision, value }, String(value));
  return EXIT.ok;
}

async function touch(keyText: string, ms: string, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyFromArgument(keyText, flags.hexKey);
  const ttlMs = ms === 'never' ? null : integerArgument('<ms>', ms, 1);
  const ok = await withClient(flags, io, (client) => client.touch(key, ttlMs));
  const expiryText = ttlMs === null ? 'does not expire' : `expires in ${ttlMs} ms`;
  await printResult(io, flags, { ok }, ok ? expiryText : 'not changed: the key does not exist');
  return ok ? EXIT.ok : EXIT.notFound;
}

/** @throws UsageError unless exactly one condition flag is set. */
function parseCondition(key: string | Uint8Array, flags: CasFlags): KeyCondition {
  const conditions: KeyCondition[] = [];
  if (flags.ifRevision !== undefined)
    conditions.push({ key, revision: integerArgument('--if-revision', flags.ifRevision, 0) });
  if (flags.ifValue !== undefined) conditions.push({ key, value: flags.ifValue });
  if (flags.ifAbsent === true) conditions.push({ key, exists: false });
  if (flags.ifPresent === true) conditions.push({ key, exists: true });
  const [condition] = conditions;
  if (conditions.length === 1 && condition !== undefined) return condition;
  throw new UsageError(
    conditions.length === 0 ? 'no condition' : `${conditions.length} conditions`,
    'cas needs exactly one condition',
    'specify one of --if-revision, --if-value, --if-absent and --if-present',
  );
}

async function compareAndSwap(keyText: string, value: string | undefined, flags: CasFlags, io: Io): Promise<ExitCode> {
  const key = keyFromArgument(keyText, flags.hexKey);
  const condition = parseCondition(key, flags);
  const bytes = await readValue(value, flags.file, io);
  const result = await withClient(flags, io, (client) => client.compareAndSwap(condition, bytes, parseTtl(flags)));
  if (result.ok) {
    await printResult(io, flags, { ok: true, revision: result.revision }, `revision ${result.revision}`);
    return EXIT.ok;
  }
  const current = result.failed[0]?.current;
  const currentJson = current === undefined ? null : { value: toJsonBytes(current.value), revision: current.revision };
  const text = current === undefined ? 'the key does not exist' : `the key is at revision ${current.revision}`;
  await printResult(io, flags, { ok: false, current: currentJson }, `not changed: ${text}`);
  return EXIT.notFound;
}

/** @param hasValue - True if the command takes a value, which can then also be read from a file. */
function addWriteFlags(command: Command, hasValue: boolean): Command {
  addClientFlags(command).option('--json', 'print JSON').option('--hex-key', 'parse the key as hexadecimal');
  return hasValue ? command.option('--file <path>', 'read the value from a file') : command;
}

export function addWriteCommands(program: Command, io: Io, run: (action: CommandAction) => void): void {
  const valueHelp = "the value, or '-' for standard input";
  const ttlHelp = 'the key expires after this many milliseconds';
  addWriteFlags(program.command('put').argument('<key>').argument('[value]', valueHelp), /* hasValue */ true)
    .description('set the value of a key')
    .option('--ttl-ms <ms>', ttlHelp)
    .action((key: string, valueText: string | undefined, flags: WriteFlags) =>
      run(() => put(key, valueText, flags, io)),
    );
  addWriteFlags(program.command('append').argument('<key>').argument('[value]', valueHelp), /* hasValue */ true)
    .description('append to the value of a key')
    .action((key: string, valueText: string | undefined, flags: WriteFlags) =>
      run(() => append(key, valueText, flags, io)),
    );
  addWriteFlags(program.command('delete').argument('<key>'), /* hasValue */ false)
    .description('delete a key; succeeds even if the key does not exist')
    .action((key: string, flags: WriteFlags) => run(() => remove(key, flags, io)));
  addWriteFlags(
    program.command('increment').argument('<key>').argument('[by]', 'the integer to add; may be negative (default 1)'),
    /* hasValue */ false,
  )
    .description('add to the integer stored at a key and print the result')
    .option('--ttl-ms <ms>', `${ttlHelp}, unless it already has a TTL`)
    .action((key: string, by: string | undefined, flags: WriteFlags) => run(() => increment(key, by, flags, io)));
  addWriteFlags(
    program.command('touch').argument('<key>').argument('<ms>', "milliseconds from now, or 'never'"),
    /* hasValue */ false,
  )
    .description('set when a key expires; exit code 4 if it does not exist')
    .action((key: string, ms: string, flags: WriteFlags) => run(() => touch(key, ms, flags, io)));
  addWriteFlags(program.command('cas').argument('<key>').argument('[value]', valueHelp), /* hasValue */ true)
    .description('set a value if a condition is met (compare and swap); exit code 4 if it is not')
    .option('--if-revision <revision>', 'only if the key has this revision (0: does not exist)')
    .option('--if-value <value>', 'only if the key has this value')
    .option('--if-absent', 'only if the key does not exist')
    .option('--if-present', 'only if the key exists')
    .option('--ttl-ms <ms>', ttlHelp)
    .action((key: string, valueText: string | undefined, flags: CasFlags) =>
      run(() => compareAndSwap(key, valueText, flags, io)),
    );
}
