// The write commands: `eraft put`, `append`, `increment` and `cas`.

import { formatCount } from '../../base/format.js';
import type { KeyCondition, TtlOptions } from '../../client/key-value.js';
import type { CliCommand } from '../command.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, writeResultLine } from '../io.js';
import { Option } from '../libraries/commander.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import { hexKeyOption, type KeyFlags, keyFromArgument, tupleKeyOption } from './key-options.js';
import { integerArgument } from './number-options.js';
import { entryToJson } from './reads.js';
import { readValue } from './value-options.js';

interface WriteFlags extends ClientFlags, KeyFlags {
  readonly file?: string;
  readonly ttlMs?: string;
  readonly keepTtl?: boolean;
}

interface CasFlags extends WriteFlags {
  readonly ifRevision?: string;
  readonly ifValue?: string;
  readonly ifAbsent?: boolean;
  readonly ifPresent?: boolean;
}

function parseTtl({ ttlMs, keepTtl }: WriteFlags): TtlOptions {
  if (keepTtl === true) return { keepTtl };
  return { ttlMs: ttlMs === undefined ? undefined : integerArgument('--ttl-ms', ttlMs, 1) };
}

async function put(keyText: string, value: string | undefined, flags: WriteFlags, io: Io): Promise<void> {
  const key = keyFromArgument(keyText, flags);
  const bytes = await readValue(value, flags.file, io);
  const { revision } = await withClient(flags, io, (client) => client.put(key, bytes, parseTtl(flags)));
  await writeResultLine(io, flags, { revision }, `revision ${revision}`);
}

async function append(keyText: string, value: string | undefined, flags: WriteFlags, io: Io): Promise<void> {
  const key = keyFromArgument(keyText, flags);
  const bytes = await readValue(value, flags.file, io);
  const { revision, length } = await withClient(flags, io, (client) => client.append(key, bytes));
  await writeResultLine(io, flags, { revision, length }, `revision ${revision}, ${formatCount(length, 'byte')}`);
}

type Bounds = { readonly min?: string; readonly max?: string };

async function increment(keyText: string, by: string | undefined, flags: WriteFlags & Bounds, io: Io): Promise<void> {
  const key = keyFromArgument(keyText, flags);
  const delta = by === undefined ? 1 : integerArgument('<by>', by, Number.MIN_SAFE_INTEGER);
  const min = flags.min === undefined ? undefined : integerArgument('--min', flags.min, Number.MIN_SAFE_INTEGER);
  const max = flags.max === undefined ? undefined : integerArgument('--max', flags.max, min ?? Number.MIN_SAFE_INTEGER);
  const options = { ...parseTtl(flags), min, max };
  const { revision, value } = await withClient(flags, io, (client) => client.increment(key, delta, options));
  await writeResultLine(io, flags, { revision, value }, String(value));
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
  const key = keyFromArgument(keyText, flags);
  const condition = parseCondition(key, flags);
  const bytes = await readValue(value, flags.file, io);
  const result = await withClient(flags, io, (client) => client.compareAndSwap(condition, bytes, parseTtl(flags)));
  if (result.ok) {
    await writeResultLine(io, flags, { ok: true, revision: result.revision }, `revision ${result.revision}`);
    return EXIT.ok;
  }
  const current = result.failed[0]?.current;
  const currentJson = current === undefined ? null : entryToJson(current);
  const text = current === undefined ? 'the key does not exist' : `the key is at revision ${current.revision}`;
  await writeResultLine(io, flags, { ok: false, current: currentJson }, `not changed: ${text}`);
  return EXIT.conditionNotMet;
}

function addWriteFlags(command: CliCommand): CliCommand {
  return addClientFlags(command)
    .option('--json', 'print JSON')
    .addOption(hexKeyOption('the key'))
    .addOption(tupleKeyOption());
}

/** Adds a command that takes a key and a value. */
function addValueCommand(program: CliCommand, name: string): CliCommand {
  return addWriteFlags(program.command(`${name} <key>`))
    .argument('[value]', "the value, or '-' for standard input")
    .option('--file <path>', 'read the value from a file');
}

export function addWriteCommands(program: CliCommand): void {
  const ttlHelp = 'the key expires after this many milliseconds';
  const keepTtl = new Option('--keep-ttl', 'keep the TTL of the key, which is otherwise removed').conflicts('ttlMs');
  addValueCommand(program, 'put')
    .alias('set')
    .description('set the value of a key')
    .option('--ttl-ms <ms>', ttlHelp)
    .addOption(keepTtl)
    .run(put);
  addValueCommand(program, 'append').description('append to the value of a key').run(append);
  addWriteFlags(program.command('increment <key>'))
    .argument('[by]', 'the integer to add; may be negative (default 1)')
    .alias('incr')
    .description('add to the integer stored at a key and print the result')
    .option('--ttl-ms <ms>', `${ttlHelp}, unless it already has a TTL`)
    .option('--min <n>', 'fail if the result would be less than this')
    .option('--max <n>', 'fail if the result would be greater than this')
    .run(increment);
  addValueCommand(program, 'cas')
    .description('set a value if a condition is met (compare and swap); exit code 4 if it is not')
    .option('--if-revision <revision>', 'only if the key has this revision (0: does not exist)')
    .option('--if-value <value>', 'only if the key has this value')
    .option('--if-absent', 'only if the key does not exist')
    .option('--if-present', 'only if the key exists')
    .option('--ttl-ms <ms>', ttlHelp)
    .addOption(keepTtl)
    .run(compareAndSwap);
}
