// Validates the arguments of API calls. An invalid argument causes a TypeError or RangeError, and is never coerced.
import { typeName } from '../base/bytes.js';
import { wrongType } from '../base/known-options.js';
import { type COMMAND, COMMAND_FLAG, NO_OPERANDS, type Operands } from '../proto/command-batch.js';
import { CONSISTENCY } from '../proto/read-batch.js';
import { CallAbortController } from './abort.js';
import type { CallOptions, ReadOptions, TtlOptions } from './key-value.js';

/** The longest delay that `setTimeout` supports. */
export const TIMEOUT_MS_MAX = 2 ** 31 - 1;
/** Names that a caller may try in order to set a TTL. Where one is not a valid option, the error shows `TTL_HINT`. */
const TTL_OPTION_GUESSES: ReadonlySet<string> = new Set(
  'ttlMs ttlms ttlMS ttl TTL ttlSeconds ex EX px PX expire expires expiresIn expiry maxAge'.split(' '),
);
const TTL_HINT = 'to make a key expire, pass ttlMs (in milliseconds) to put, increment or compareAndSwap';
export const CALL_OPTION_NAMES = ['signal', 'timeoutMs'];
export const READ_OPTION_NAMES = ['consistency', 'minRevision', ...CALL_OPTION_NAMES];
const WRITE_OPTION_NAMES = {
  put: ['ttlMs', 'keepTtl', 'previous', ...CALL_OPTION_NAMES],
  delete: ['previous', ...CALL_OPTION_NAMES],
  append: CALL_OPTION_NAMES,
  increment: ['ttlMs', 'min', 'max', ...CALL_OPTION_NAMES],
  touch: CALL_OPTION_NAMES,
  compareAndSwap: ['ttlMs', 'keepTtl', ...CALL_OPTION_NAMES],
  transact: ['when', ...CALL_OPTION_NAMES],
};

/** @throws TypeError unless `options` is an object or undefined. */
export function assertOptionsObject(options: unknown): asserts options is object | undefined {
  if (options !== undefined && (typeof options !== 'object' || options === null))
    throw new TypeError(`options must be an object, not ${typeName(options)}`);
}

/**
 * Throws a TypeError for an unknown option. Ignoring it would be dangerous: a misspelled name could silently drop a
 * write's condition or a scan's bound. `method` names the call or object in the error message.
 */
export function validateOptionNames(method: string, options: object | undefined, allowed: readonly string[]): void {
  assertOptionsObject(options);
  for (const name in options) {
    if (allowed.includes(name)) continue;
    const hint = TTL_OPTION_GUESSES.has(name) ? TTL_HINT : `valid options are ${allowed.join(', ')}`;
    throw new TypeError(`${method} has no option ${JSON.stringify(name)}; ${hint}`);
  }
}

/** @throws TypeError if `options` has a field that the write method does not accept. */
export function validateWriteOptions(method: keyof typeof WRITE_OPTION_NAMES, options: object | undefined): void {
  if (options !== undefined) validateOptionNames(method, options, WRITE_OPTION_NAMES[method]);
}

/** The operands of a put. */
export type Ttl = Operands<typeof COMMAND.put>;

/** Returns the validated `ttlMs` option. */
export function validateTtl(options: TtlOptions | undefined): Ttl {
  if (options?.ttlMs === undefined) return NO_OPERANDS;
  validateInteger(options.ttlMs, 'ttlMs', /* min */ 1);
  return { ttlMs: options.ttlMs };
}

/** Returns the command flags for the validated `keepTtl` option. */
export function ttlFlags(options: TtlOptions | undefined): number {
  return validateFlag(options?.keepTtl, 'keepTtl') ? COMMAND_FLAG.keepTtl : 0;
}

/** Returns the validated timeout, or `defaultMs` if it is absent. */
export function validateTimeout<D extends number | undefined>(
  timeoutMs: unknown,
  defaultMs: D,
  name = 'timeoutMs',
): number | D {
  if (timeoutMs === undefined) return defaultMs;
  if (typeof timeoutMs !== 'number') throw wrongType(name, 'a number', timeoutMs);
  if (!(timeoutMs >= 1 && timeoutMs <= TIMEOUT_MS_MAX))
    throw new RangeError(`${name} must be from 1 to ${TIMEOUT_MS_MAX}, got ${timeoutMs}`);
  return timeoutMs;
}

/** Returns the validated `signal` option. */
export function validateSignal(options: CallOptions | undefined): AbortSignal | undefined {
  const signal = options?.signal;
  if (signal === undefined || signal instanceof CallAbortController || signal instanceof AbortSignal) return signal;
  throw wrongType('signal', 'an AbortSignal', signal);
}

export function validateInteger(
  value: unknown,
  name: string,
  min: number,
  max = Number.MAX_SAFE_INTEGER,
): asserts value is number {
  if (typeof value !== 'number') throw wrongType(name, 'a number', value);
  if (!Number.isInteger(value) || value < min || value > max) {
    throw new RangeError(`${name} must be an integer from ${min} to ${max}, got ${value}`);
  }
}

/** Returns a validated boolean option. An absent option is false. */
export function validateFlag(value: unknown, name: string): boolean {
  if (value !== undefined && typeof value !== 'boolean') throw wrongType(name, 'true or false', value);
  return value === true;
}

/** Validated read options. `consistency` is a value of `CONSISTENCY`. A `minRevision` of zero sets no minimum. */
export interface ReadMode {
  readonly consistency: number;
  readonly minRevision: number;
}

const DEFAULT_READ_MODE: ReadMode = { consistency: CONSISTENCY.linearizable, minRevision: 0 };

export function resolveReadMode(options: ReadOptions | undefined): ReadMode {
  if (options === undefined) return DEFAULT_READ_MODE;
  const consistency = options.consistency ?? 'linearizable';
  if (!Object.hasOwn(CONSISTENCY, consistency)) {
    throw wrongType('consistency', "'linearizable' or 'stale'", consistency);
  }
  const minRevision = options.minRevision ?? 0;
  validateInteger(minRevision, 'minRevision', /* min */ 0);
  return { consistency: CONSISTENCY[consistency], minRevision };
}
