// Helpers for the commands that connect to a running cluster: their common flags, the client connection, and the
// parsing of keys and values.
import { readFileSync } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import { EraftError, reworded } from '../../base/errors.js';
import { UINT32_MAX } from '../../base/limits.js';
import type { Client } from '../../client/client.js';
import type { RangeOptions, ScanOptions } from '../../client/key-value.js';
import { VOTERS_MAX } from '../../proto/group-conf.js';
import type { ClientTlsOptions } from '../../tls/options.js';
import type { OptionType } from '../config/option-types.js';
import { invalidValue, UsageError } from '../exit.js';
import type { HttpGetOptions } from '../http-get.js';
import type { Io } from '../io.js';
import { type Command, InvalidArgumentError } from '../libraries/commander.js';
import { resolveSecret } from '../secrets.js';

/** The default client addresses of a local cluster started by `eraft cluster`. */
export const DEFAULT_ENDPOINTS = ['127.0.0.1:2460', '127.0.0.1:2461', '127.0.0.1:2462'];

export interface ClientFlags {
  readonly tls?: boolean;
  readonly tlsCa?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly endpoints?: string;
  readonly timeout?: string;
  readonly token?: string;
  readonly tokenFile?: string;
  readonly json?: boolean;
}

export const DEFAULT_TIMEOUT_MS = 5_000;

/**
 * Adds the connection flags to `command` and returns it. `timeoutMs` is only the default that the help text shows: the
 * caller must pass the same value to `withClient`.
 */
export function addClientFlags(command: Command, timeoutMs = DEFAULT_TIMEOUT_MS): Command {
  return command
    .option(
      '-e, --endpoints <list>',
      `node addresses, as host:port,… (ERAFT_ENDPOINTS; default ${DEFAULT_ENDPOINTS.join(',')})`,
    )
    .option('--tls', 'connect with TLS, trusting the default certificate authorities of Node.js (ERAFT_TLS=true)')
    .option('--tls-ca <path>', 'connect with TLS, trusting this certificate authority (ERAFT_TLS_CA)')
    .option('--tls-cert <path>', 'client certificate (ERAFT_TLS_CERT)')
    .option('--tls-key <path>', 'private key of the client certificate (ERAFT_TLS_KEY)')
    .option(
      '--token <token>',
      'authentication token (ERAFT_TOKEN); other users of this machine can see command-line arguments',
    )
    .option('--token-file <path>', 'read the token from a file (ERAFT_TOKEN_FILE)')
    .option('--timeout <ms>', `timeout in milliseconds (ERAFT_TIMEOUT_MS; default ${timeoutMs})`);
}

export function resolveEndpoints(flags: ClientFlags, io: Io): readonly string[] {
  const text = flags.endpoints ?? io.environment.ERAFT_ENDPOINTS;
  if (text === undefined) return DEFAULT_ENDPOINTS;
  const list = text
    .split(',')
    .map((part) => part.trim())
    .filter((part) => part !== '');
  if (list.length > 0) return list;
  throw new UsageError(
    'the endpoint list is empty',
    `--endpoints or ERAFT_ENDPOINTS is ${JSON.stringify(text)}`,
    'specify at least one address, as host:port',
  );
}

/** Returns undefined if TLS is not enabled. */
export function resolveTls(flags: ClientFlags, { environment }: Io): ClientTlsOptions | undefined {
  const {
    tlsCa: ca = environment.ERAFT_TLS_CA,
    tlsCert: cert = environment.ERAFT_TLS_CERT,
    tlsKey: key = environment.ERAFT_TLS_KEY,
  } = flags;
  const enabled = flags.tls ?? !['', 'false', '0'].includes(environment.ERAFT_TLS ?? '');
  return enabled || (ca ?? cert ?? key) !== undefined ? { ca, cert, key } : undefined;
}

export function resolveTimeout(flags: ClientFlags, io: Io, defaultMs = DEFAULT_TIMEOUT_MS): number {
  const text = flags.timeout ?? io.environment.ERAFT_TIMEOUT_MS;
  return text === undefined ? defaultMs : integerArgument('--timeout', text, 1, 2 ** 31 - 1);
}

export function resolveToken({ token, tokenFile }: ClientFlags, { environment }: Io): string | undefined {
  if ((token ?? tokenFile) !== undefined) return resolveSecret('--token', token, tokenFile);
  return resolveSecret('--token', environment.ERAFT_TOKEN || undefined, environment.ERAFT_TOKEN_FILE || undefined);
}

/** Returns the timeout and the credentials with which a command connects. */
export function resolveConnection(flags: ClientFlags, io: Io, defaultTimeoutMs?: number): HttpGetOptions {
  const timeoutMs = resolveTimeout(flags, io, defaultTimeoutMs);
  return { timeoutMs, tls: resolveTls(flags, io), token: resolveToken(flags, io) };
}

/**
 * Parses the value of the flag or argument `name`.
 *
 * @throws UsageError unless `text` is an integer in [min, max].
 */
export function integerArgument(name: string, text: string, min: number, max = Number.MAX_SAFE_INTEGER): number {
  const value = /^-?\d+$/.test(text) ? Number(text) : Number.NaN;
  if (Number.isSafeInteger(value) && value >= min && value <= max) return value;
  const range = max === Number.MAX_SAFE_INTEGER ? `of at least ${min}` : `from ${min} to ${max}`;
  throw invalidValue(name, text, `it must be an integer ${range}`);
}

/** Parses the id of a node or a shard. */
export const idArgument = (name: string, text = ''): number => integerArgument(name, text, 1, UINT32_MAX);

/**
 * Parses a number of voters or replicas.
 *
 * @throws UsageError unless it is odd and at most `VOTERS_MAX`.
 */
export function oddCountArgument(name: string, text: string): number {
  const count = integerArgument(name, text, 1, VOTERS_MAX);
  if (count % 2 === 1) return count;
  throw invalidValue(
    name,
    count,
    'an even number tolerates no more failures than the odd number below it',
    'use an odd number',
  );
}

/** Connects a client, runs `action`, and closes the client. */
export async function withClient<R>(
  flags: ClientFlags,
  io: Io,
  action: (client: Client) => Promise<R>,
  defaultTimeoutMs?: number,
): Promise<R> {
  const endpoints = resolveEndpoints(flags, io);
  const { Client } = await import('../../client/client.js');
  const options = resolveConnection(flags, io, defaultTimeoutMs);
  const client = await Client.connect(endpoints, options).catch((error: unknown) => {
    throw explainConnectError(error);
  });
  try {
    return await action(client);
  } finally {
    await client.close({ timeoutMs: 1 }); // do not wait for pending calls
  }
}

/**
 * Replaces the default advice for ERAFT_UNAVAILABLE, which is to run `eraft status`: that command would fail to connect
 * too.
 */
export function explainConnectError(cause: unknown): unknown {
  if (!EraftError.is(cause) || cause.code !== 'ERAFT_UNAVAILABLE') return cause;
  const advice =
    'start eraft (eraft serve or eraft cluster), or specify running nodes with --endpoints. If the nodes are still starting, retry';
  return reworded(cause, { advice });
}

export type OutputEncoding = 'text' | 'hex' | 'base64';

export interface EncodingFlags {
  readonly hex?: boolean;
  readonly base64?: boolean;
  readonly json?: boolean;
}

/** @throws UsageError if more than one encoding flag is set. */
export function outputEncodingFromOptions({ hex, base64, json }: EncodingFlags): OutputEncoding | 'json' {
  const chosen = [hex && 'hex', base64 && 'base64', json && 'json'].filter((name) => typeof name === 'string');
  if (chosen.length > 1) {
    throw new UsageError(
      `--${chosen.join(' and --')} cannot be combined`,
      'only one output format can be used',
      'remove all but one of these flags',
    );
  }
  return (chosen[0] as 'hex' | 'base64' | 'json' | undefined) ?? 'text';
}

/** Returns the key argument unchanged, or its decoded bytes if --hex-key is set. */
export function keyFromArgument(text: string, hexKey: boolean | undefined): string | Uint8Array {
  if (hexKey !== true) return text;
  if (/^([0-9a-fA-F]{2})+$/.test(text)) return new Uint8Array(Buffer.from(text, 'hex'));
  throw new UsageError(
    `the key ${JSON.stringify(text)} is not hexadecimal`,
    '--hex-key is set',
    'use two hexadecimal digits per byte, as in 00ff',
  );
}

export interface RangeFlags {
  readonly prefix?: string;
  readonly from?: string;
  readonly to?: string;
  readonly hexKey?: boolean;
}

export function rejectRepetition(value: string, previous: string | undefined): string {
  if (previous !== undefined)
    throw new InvalidArgumentError('A command takes one range, so give this option only once.');
  return value;
}

/**
 * Checks a bound of the keys that a command changes. An unset shell variable makes a bound empty if it is quoted, and
 * makes the next option the bound if it is not.
 *
 * @throws UsageError
 */
export function rejectUnsetBound(flag: string, value: string, verb: string): void {
  if (value === '') throw invalidValue(flag, value, 'it is empty', `specify a bound, or --all to ${verb} every key`);
  if (value.startsWith('--'))
    throw invalidValue(flag, value, 'it looks like an option', 'add the value, or write this one with --hex-key');
}

export function addPrefixFlag(command: Command): Command {
  return command.option('--prefix <prefix>', 'only keys that start with this', rejectRepetition);
}

/** Returns the bytes of an optional --prefix. It refuses the values that an unset shell variable produces. */
export function prefixFromOptions({ prefix, hexKey }: RangeFlags): Buffer {
  if (prefix === undefined) return Buffer.alloc(0);
  if (prefix === '') throw invalidValue('--prefix', prefix, 'it is empty', 'omit the option to select every key');
  rejectUnsetBound('--prefix', prefix, 'select');
  return Buffer.from(keyFromArgument(prefix, hexKey));
}

export function addRangeFlags(command: Command): Command {
  return addPrefixFlag(command)
    .option('--from <key>', 'only keys greater than or equal to this key', rejectRepetition)
    .option('--to <key>', 'only keys less than this key', rejectRepetition);
}

export function rangeFromOptions(flags: RangeFlags): RangeOptions {
  const options: ScanOptions = {};
  if (flags.prefix !== undefined) options.prefix = keyFromArgument(flags.prefix, flags.hexKey);
  if (flags.from !== undefined) options.gte = keyFromArgument(flags.from, flags.hexKey);
  if (flags.to !== undefined) options.lt = keyFromArgument(flags.to, flags.hexKey);
  return options;
}

/** Explains ERAFT_FORBIDDEN for a range scan or watch, where the user may have permission for part of the range. */
export function explainForbiddenRange(cause: unknown, { prefix, from, to }: RangeFlags): unknown {
  if (!EraftError.is(cause) || cause.code !== 'ERAFT_FORBIDDEN') return cause;
  return reworded(cause, {
    summary: `you do not have permission to read all keys${(prefix ?? from ?? to) === undefined ? '' : ' of this range'}`,
    reason: 'this command needs read permission for its whole range; it does not skip forbidden keys',
    advice: 'narrow the range with --prefix. eraft user whoami lists the prefixes that you may read',
  });
}

/** Reads a value from the argument, from standard input (if the argument is `-`), or from a file. */
export async function readValue(text: string | undefined, file: string | undefined, io: Io): Promise<Uint8Array> {
  if (text !== undefined && file !== undefined) {
    throw new UsageError(
      'a value argument and --file cannot be combined',
      'both specify the value',
      'remove one of them',
    );
  }
  if (file !== undefined) return readValueFile(file);
  if (text === undefined) {
    throw new UsageError(
      'missing value',
      'neither a value argument nor --file was given',
      "add the value, or '-' to read it from standard input",
    );
  }
  return text === '-' ? buffer(io.stdin) : new TextEncoder().encode(text);
}

function readValueFile(file: string): Uint8Array {
  try {
    return readFileSync(file);
  } catch (error) {
    throw new UsageError(
      `cannot read ${file}`,
      error instanceof Error ? error.message : String(error),
      'specify a readable file',
    );
  }
}

/** The `--force` flag of the commands that change nodes or shards, as arguments for `Command.option`. */
export const FORCE_FLAG = ['--force', 'make the change even if it reduces fault tolerance'] as const;

export interface ChangeFlags extends ClientFlags {
  readonly force?: boolean;
}

/** Adds a command that connects to a cluster and can print JSON. */
export function addClientCommand(parent: Command, usage: string, description: string, timeoutMs?: number): Command {
  return addClientFlags(parent.command(usage).description(description), timeoutMs).option('--json', 'print JSON');
}

/** Parses an argument as an option of `eraft serve` with this type would be parsed. @throws UsageError */
export function typedArgument<T>(name: string, text: string, type: Pick<OptionType<T>, 'parse'>, advice?: string): T {
  try {
    return type.parse(text);
  } catch (error) {
    throw invalidValue(name, text, `it ${(error as Error).message}`, advice);
  }
}
