// Parses the keys and key ranges in flags and arguments.

import { EraftError, reworded } from '../../base/errors.js';
import { parseTupleKey } from '../../base/tuple-text.js';
import type { RangeOptions, ScanOptions } from '../../client/key-value.js';
import type { CliCommand } from '../command.js';
import { invalidValue, UsageError } from '../exit.js';
import { InvalidArgumentError, Option } from '../libraries/commander.js';
import type { PrefixRange } from '../transfer/source.js';

/** The flags that select the notation of key arguments. */
export interface KeyFlags {
  readonly hexKey?: boolean;
  readonly tupleKey?: boolean;
}

/** @param subject - What the help text calls the command's key arguments. */
export function hexKeyOption(subject: string): Option {
  return new Option('--hex-key', `parse ${subject} as hexadecimal`);
}

export function tupleKeyOption(): Option {
  return new Option('--tuple-key', 'parse keys as tuples after any namespace, as in order/["ada", 2]').conflicts(
    'hexKey',
  );
}

function parseTupleArgument(text: string): Uint8Array {
  const key = parseTupleKey(text);
  if (key !== undefined && key.length > 0) return key;
  throw new UsageError(
    `the key ${JSON.stringify(text)} is not a tuple with at least one element or a namespace`,
    '--tuple-key is set',
    `write the namespace with its separator, and then an array, as in 'order/["ada", 2, 7n, true, null, 0x00ff]'`,
  );
}

/** Returns the key argument unchanged, or its decoded bytes if --hex-key or --tuple-key is set. */
export function keyFromArgument(text: string, { hexKey, tupleKey }: KeyFlags): string | Uint8Array {
  if (tupleKey === true) return parseTupleArgument(text);
  if (hexKey !== true) return text;
  if (/^([0-9a-fA-F]{2})+$/.test(text)) return new Uint8Array(Buffer.from(text, 'hex'));
  throw new UsageError(
    `the key ${JSON.stringify(text)} is not hexadecimal`,
    '--hex-key is set',
    'use two hexadecimal digits per byte, as in 00ff',
  );
}

export interface KeyPrefixFlags extends KeyFlags {
  readonly prefix?: string;
}

export interface RangeFlags extends KeyPrefixFlags {
  readonly from?: string;
  readonly to?: string;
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
  rejectOptionAsValue(flag, value);
}

function rejectOptionAsValue(flag: string, value: string): void {
  if (value.startsWith('--'))
    throw invalidValue(
      flag,
      value,
      'it looks like an option',
      'add the value, or use --hex-key for a key that starts with --',
    );
}

export function addPrefixFlag(command: CliCommand): CliCommand {
  return command.option('--prefix <prefix>', 'only keys that start with this', rejectRepetition);
}

/** Returns the keys that an optional --prefix selects. It refuses the values that an unset shell variable produces. */
export function prefixFromFlags(flags: KeyPrefixFlags): PrefixRange {
  const { prefix } = flags;
  if (prefix === undefined) return { prefix: Buffer.alloc(0) };
  if (prefix === '') throw invalidValue('--prefix', prefix, 'it is empty', 'omit the option to select every key');
  rejectOptionAsValue('--prefix', prefix);
  const bytes = Buffer.from(keyFromArgument(prefix, flags));
  return flags.tupleKey === true ? { prefix: bytes, lt: tuplePrefixEnd(bytes) } : { prefix: bytes };
}

export function addRangeFlags(command: CliCommand): CliCommand {
  return addPrefixFlag(command)
    .option('--from <key>', 'only keys greater than or equal to this key', rejectRepetition)
    .option('--to <key>', 'only keys less than this key', rejectRepetition);
}

/** As in the tuple codec, a prefix matches whole elements. This bound excludes a string that continues with \0. */
export function tuplePrefixEnd(prefix: Uint8Array): Buffer {
  return Buffer.concat([prefix, Buffer.of(0xff)]);
}

export function rangeFromFlags(flags: RangeFlags): RangeOptions {
  const options: ScanOptions = {};
  if (flags.prefix !== undefined) options.prefix = keyFromArgument(flags.prefix, flags);
  if (flags.from !== undefined) options.gte = keyFromArgument(flags.from, flags);
  if (flags.to !== undefined) options.lt = keyFromArgument(flags.to, flags);
  if (flags.tupleKey !== true || options.prefix === undefined) return options;
  const end = tuplePrefixEnd(Buffer.from(options.prefix));
  return options.lt !== undefined && end.compare(Buffer.from(options.lt)) > 0 ? options : { ...options, lt: end };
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
