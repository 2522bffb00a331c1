// Parses numeric flags and arguments.
import { UINT32_MAX } from '../../base/limits.js';
import { VOTERS_MAX } from '../../proto/group-conf.js';
import type { OptionType } from '../config/option-types.js';
import { invalidValue } from '../exit.js';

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

/** Parses an argument as an option of `eraft serve` with this type would be parsed. @throws UsageError */
export function typedArgument<T>(name: string, text: string, type: Pick<OptionType<T>, 'parse'>, advice?: string): T {
  try {
    return type.parse(text);
  } catch (error) {
    throw invalidValue(name, text, `it ${(error as Error).message}`, advice);
  }
}
