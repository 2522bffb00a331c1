// Encodes the commands that need more than `createCommand`: an increment, and the header of a transaction.
import type { Bytes } from '../base/bytes.js';
import { COMMAND, type Command, createCommand, NO_OPERANDS } from '../proto/command-batch.js';
import type { IncrementBounds, TtlOptions } from './key-value.js';
import { validateInteger, validateTtl } from './options.js';

const EMPTY = new Uint8Array(0);
const INT64_BYTES = 8;

/** Validates the options of an increment, and encodes them in the command's value (proto/command.fbs). */
export function incrementCommand(key: Bytes, by: number, options?: IncrementBounds & TtlOptions, flags = 0): Command {
  const { ttlMs } = validateTtl(options);
  const numbers = ttlMs === undefined ? [] : [ttlMs];
  if (options?.min !== undefined || options?.max !== undefined) {
    const { min = Number.MIN_SAFE_INTEGER, max = Number.MAX_SAFE_INTEGER } = options;
    validateInteger(min, 'min', Number.MIN_SAFE_INTEGER);
    validateInteger(max, 'max', min);
    numbers.unshift(min, max);
  }
  const value = numbers.length === 0 ? EMPTY : new Uint8Array(BigInt64Array.from(numbers, BigInt).buffer);
  return createCommand(COMMAND.increment, key, value, { by }, flags);
}

/** Returns the least and the greatest result that an increment command allows. */
export function incrementBoundsOf({ value }: Command): [min: number, max: number] {
  // The value holds 64-bit integers: `min` and `max` if there are bounds, and then the TTL if there is one.
  if (value.length < 2 * INT64_BYTES) return [Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER];
  const bytes = Buffer.from(value);
  return [Number(bytes.readBigInt64LE(0)), Number(bytes.readBigInt64LE(INT64_BYTES))];
}

/** Creates the header command that precedes a transaction's conditions and operations. */
export function transactCommand(partCount: number): Command {
  // The count has 16 bits. Clamping is safe, because a larger transaction is rejected for having too many commands.
  const parts = Math.min(partCount, 0xffff);
  return { kind: COMMAND.transact, flags: 0, parts, key: EMPTY, value: EMPTY, operands: NO_OPERANDS };
}
