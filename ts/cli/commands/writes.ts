// The write commands: `eraft put`, `append`, `delete`, `increment`, `cas` and `touch`.
import type { Command } from 'commander';
import { jsonBytes } from '../../base/bytes.js';
import type { Condition, Expiring } from '../../client/key-value.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import { type ClientFlags, keyOf, valueBytes, wholeNumber, withClient, withClientFlags } from './shared.js';

interface WriteFlags extends ClientFlags {
  readonly json?: boolean;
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
async function tell(io: Io, flags: WriteFlags, facts: Readonly<Record<string, unknown>>, words: string): Promise<void> {
  await write(io.stdout, flags.json === true ? `${JSON.stringify(facts)}\n` : `${words}\n`);
}

function expiryOf({ ttlMs }: WriteFlags): Expiring {
  return { ttlMs: ttlMs === undefined ? undefined : wholeNumber('--ttl-ms', ttlMs, 1) };
}

async function put(given: string, value: string | undefined, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyOf(given, flags.hexKey);
  const bytes = await valueBytes(value, flags.file, io);
  const { revision } = await withClient(flags, io, (client) => client.put(key, bytes, expiryOf(flags)));
  await tell(io, flags, { revision }, `revision ${revision}`);
  return EXIT.ok;
}

async function append(given: string, value: string | undefined, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyOf(given, flags.hexKey);
  const bytes = await valueBytes(value, flags.file, io);
  const { revision, length } = await withClient(flags, io, (client) => client.append(key, bytes));
  await tell(io, flags, { revision, length }, `revision ${revision}, ${length} bytes`);
  return EXIT.ok;
}

async function remove(given: string, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyOf(given, flags.hexKey);
  const { revision } = await withClient(flags, io, (client) => client.delete(key));
  await tell(io, flags, { revision }, `revision ${revision}`);
  return EXIT.ok;
}

async function increment(given: string, by: string | undefined, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyOf(given, flags.hexKey);
  const summand = by === undefined ? 1 : wholeNumber('<by>', by, Number.MIN_SAFE_INTEGER);
  const { revision, value } = await withClient(flags, io, (client) => client.increment(key, summand, expiryOf(flags)));
  await tell(io, flags, { revision, value }, String(value));
  return EXIT.ok;
}

async function touch(given: string, ms: string, flags: WriteFlags, io: Io): Promise<ExitCode> {
  const key = keyOf(given, flags.hexKey);
  const ttlMs = ms === 'never' ? null : wholeNumber('<ms>', ms, 1);
  const ok = await withClient(flags, io, (client) => client.touch(key, ttlMs));
  const done = ttlMs === null ? 'does not expire' : `expires in ${ttlMs} ms`;
  await tell(io, flags, { ok }, ok ? done : 'not changed: the key does not exist');
  return ok ? EXIT.ok : EXIT.notFound;
}

/** @throws UsageError unless exactly one condition flag is set. */
function conditionOf(key: string | Uint8Array, flags: CasFlags): Condition {
  const found: Condition[] = [];
  if (flags.ifRevision !== undefined) found.push({ key, revision: wholeNumber('--if-revision', flags.ifRevision, 0) });
  if (flags.ifValue !== undefined) found.push({ key, value: flags.ifValue });
  if (flags.ifAbsent === true) found.push({ key, exists: false });
  if (flags.ifPresent === true) found.push({ key, exists: true });
  const [only] = found;
  if (found.length === 1 && only !== undefined) return only;
  throw new UsageError(
    found.length === 0 ? 'no condition' : `${found.length} conditions`,
    'cas needs exactly one condition',
    'specify one of --if-revision, --if-value, --if-absent and --if-present',
  );
}

async function compareAndSwap(given: string, value: string | undefined, flags: CasFlags, io: Io): Promise<ExitCode> {
  const key = keyOf(given, flags.hexKey);
  const condition = conditionOf(key, flags);
  const bytes = await valueBytes(value, flags.file, io);
  const decision = await withClient(flags, io, (client) => client.compareAndSwap(condition, bytes, expiryOf(flags)));
  if (decision.ok) {
    await tell(io, flags, { ok: true, revision: decision.revision }, `revision ${decision.revision}`);
    return EXIT.ok;
  }
  const current = decision.failed[0]?.current;
  const shown = current === undefined ? null : { value: jsonBytes(current.value), revision: current.revision };
  const words = current === undefined ? 'the key does not exist' : `the key is at revision ${current.revision}`;
  await tell(io, flags, { ok: false, current: shown }, `not changed: ${words}`);
  return EXIT.notFound;
}

function withWriteFlags(command: Command, hasValue: boolean): Command {
  withClientFlags(command)
    .option('--json', 'print JSON')
    .option('--hex-key', 'parse the key as hexadecimal');
  return hasValue ? command.option('--file <path>', 'read the value from a file') : command;
}

export function addWrites(program: Command, io: Io, run: (action: Action) => void): void {
  const value = "the value, or '-' for standard input";
  const expires = 'the key expires after this many milliseconds';
  withWriteFlags(program.command('put').argument('<key>').argument('[value]', value), true)
    .description('set the value of a key')
    .option('--ttl-ms <ms>', expires)
    .action((key: string, given: string | undefined, flags: WriteFlags) => run(() => put(key, given, flags, io)));
  withWriteFlags(program.command('append').argument('<key>').argument('[value]', value), true)
    .description('append to the value of a key')
    .action((key: string, given: string | undefined, flags: WriteFlags) => run(() => append(key, given, flags, io)));
  withWriteFlags(program.command('delete').argument('<key>'), false)
    .description('delete a key; succeeds even if the key does not exist')
    .action((key: string, flags: WriteFlags) => run(() => remove(key, flags, io)));
  withWriteFlags(
    program.command('increment').argument('<key>').argument('[by]', 'the integer to add; may be negative (default 1)'),
    false,
  )
    .description('add to the integer stored at a key and print the result')
    .option('--ttl-ms <ms>', `${expires}, unless it already has a TTL`)
    .action((key: string, by: string | undefined, flags: WriteFlags) => run(() => increment(key, by, flags, io)));
  withWriteFlags(
    program.command('touch').argument('<key>').argument('<ms>', "milliseconds from now, or 'never'"),
    false,
  )
    .description('set when a key expires; exit code 4 if it does not exist')
    .action((key: string, ms: string, flags: WriteFlags) => run(() => touch(key, ms, flags, io)));
  withWriteFlags(program.command('cas').argument('<key>').argument('[value]', value), true)
    .description('set a value if a condition is met (compare and swap); exit code 4 if it is not')
    .option('--if-revision <revision>', 'only if the key has this revision (0: does not exist)')
    .option('--if-value <value>', 'only if the key has this value')
    .option('--if-absent', 'only if the key does not exist')
    .option('--if-present', 'only if the key exists')
    .option('--ttl-ms <ms>', expires)
    .action((key: string, given: string | undefined, flags: CasFlags) =>
      run(() => compareAndSwap(key, given, flags, io)),
    );
}
