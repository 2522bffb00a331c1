// Validates the arguments of API calls and converts them to commands. An invalid argument causes a TypeError or
// RangeError, and is never coerced.
import { type Bytes, copyBytes, demandBytes } from '../base/bytes.js';
import { COMMAND } from '../proto/command-batch.js';
import { CONSISTENCY } from '../proto/read-batch.js';
import type { CallOptions, Condition, Expiring, Operation, ReadOptions } from './key-value.js';

export const TIMEOUT_MS_MAX = 2 ** 31 - 1;
const LIKE_TTL: ReadonlySet<string> = new Set(
  'ttlMs ttlms ttlMS ttl TTL ttlSeconds ex EX px PX expire expires expiresIn expiry maxAge'.split(' '),
);
const BY_TTL = 'to make a key expire, pass ttlMs (in milliseconds) to put, increment or compareAndSwap';
export const CALL_NAMES = ['signal', 'timeoutMs'];
export const READ_NAMES = ['consistency', 'minRevision', ...CALL_NAMES];
const WRITE_NAMES = {
  put: ['ttlMs', 'previous', ...CALL_NAMES],
  delete: ['previous', ...CALL_NAMES],
  append: CALL_NAMES,
  increment: ['ttlMs', ...CALL_NAMES],
  touch: CALL_NAMES,
  compareAndSwap: ['ttlMs', ...CALL_NAMES],
  transact: ['when', ...CALL_NAMES],
};
/** The allowed fields of each kind of operation. The first field identifies the kind. */
const OPERATION_NAMES = [
  ['put', 'value', 'ttlMs'],
  ['append', 'value'],
  ['delete'],
  ['increment', 'by', 'ttlMs'],
] as const;
const CONDITION_NAMES = ['key', 'revision', 'value', 'exists'];
const NOTHING = new Uint8Array(0);

/** @throws TypeError unless `options` is an object or undefined. */
export function demandOptions(o: unknown): asserts o is object | undefined {
  if (o !== undefined && (typeof o !== 'object' || o === null)) throw new TypeError('options must be an object');
}

/**
 * Throws a TypeError for an unknown option. Ignoring it would be dangerous, because it may be a misspelled condition of
 * a write or bound of a scan.
 */
export function demandNames(call: string, o: object | undefined, names: readonly string[]): void {
  demandOptions(o);
  for (const name in o) {
    if (names.includes(name)) continue;
    const advice = LIKE_TTL.has(name) ? BY_TTL : `valid options are ${names.join(', ')}`;
    throw new TypeError(`${call} has no option ${JSON.stringify(name)}; ${advice}`);
  }
}

/** @throws TypeError if `options` has a field that the write method does not accept. */
export function demandWrite(call: keyof typeof WRITE_NAMES, o: object | undefined): void {
  demandNames(call, o, WRITE_NAMES[call]);
}

/** Returns the validated `ttlMs` option, or 0 if it is absent. */
export function ttlOf(o: Expiring | undefined): number {
  if (o?.ttlMs === undefined) return 0;
  demandInteger(o.ttlMs, 'ttlMs', 1);
  return o.ttlMs;
}

/** Returns the validated timeout, or `defaultMs` if it is absent. */
export function timeoutOf(timeoutMs: unknown, otherwise: number): number {
  if (timeoutMs === undefined) return otherwise;
  if (typeof timeoutMs !== 'number') throw new TypeError('timeoutMs must be a number');
  if (!(timeoutMs >= 1 && timeoutMs <= TIMEOUT_MS_MAX))
    throw new RangeError(`timeoutMs must be from 1 to ${TIMEOUT_MS_MAX}`);
  return timeoutMs;
}

/** Returns the validated `signal` option. */
export function signalOf(o: CallOptions | undefined): AbortSignal | undefined {
  const signal = o?.signal;
  if (signal !== undefined && !(signal instanceof AbortSignal)) throw new TypeError('signal must be an AbortSignal');
  return signal;
}

export function demandInteger(
  value: unknown,
  what: string,
  least: number,
  most = Number.MAX_SAFE_INTEGER,
): asserts value is number {
  if (typeof value !== 'number') throw new TypeError(`${what} must be a number`);
  if (!Number.isInteger(value) || value < least || value > most) {
    throw new RangeError(`${what} must be an integer from ${least} to ${most}, got ${value}`);
  }
}

function demandFlag(value: unknown, what: string): asserts value is boolean | undefined {
  if (value !== undefined && typeof value !== 'boolean') throw new TypeError(`${what} must be true or false`);
}

/** Returns a validated boolean option. An absent option is false. */
export function flagOf(value: unknown, what: string): boolean {
  demandFlag(value, what);
  return value === true;
}

export interface ReadMode {
  readonly consistency: number;
  readonly minRevision: number;
}

export function readModeOf(o: ReadOptions | undefined): ReadMode {
  const consistency = o?.consistency ?? 'linearizable';
  if (!Object.hasOwn(CONSISTENCY, consistency)) {
    throw new TypeError(`consistency must be 'linearizable' or 'stale', got ${String(consistency)}`);
  }
  const minRevision = o?.minRevision ?? 0;
  demandInteger(minRevision, 'minRevision', 0);
  return { consistency: CONSISTENCY[consistency], minRevision };
}

/**
 * One command of a batch, before it is encoded. In a transaction's header, `parts` counts the conditions and operations
 * that follow. The meaning of `number` depends on `kind`; see proto/command.fbs.
 */
export interface Command {
  readonly kind: number;
  readonly flags: number;
  readonly parts: number;
  readonly key: Bytes;
  readonly value: Bytes;
  readonly number: number;
}

export function command(kind: number, key: Bytes, value: Bytes = NOTHING, number = 0): Command {
  return { kind, flags: 0, parts: 0, key, value, number };
}

/** Validates a condition and converts it to a command. */
export function conditionCommand(when: Condition): Command {
  if (typeof when !== 'object' || when === null) throw new TypeError('a condition must be an object');
  demandBytes(when.key, 'key of a condition');
  const kinds = ['revision', 'value', 'exists'].filter((name) => Object.hasOwn(when, name));
  if (kinds.length !== 1) throw new TypeError('a condition must have exactly one of revision, value and exists');
  demandNames('a condition', when, CONDITION_NAMES);
  if ('revision' in when) {
    demandInteger(when.revision, 'revision of a condition', 0);
    return command(COMMAND.revisionIs, when.key, NOTHING, when.revision);
  }
  if ('value' in when) {
    demandBytes(when.value, 'value of a condition');
    return command(COMMAND.valueIs, when.key, when.value);
  }
  if (typeof when.exists !== 'boolean') throw new TypeError('exists must be true or false');
  return command(when.exists ? COMMAND.exists : COMMAND.absent, when.key);
}

/** Validates an operation of a transaction and converts it to a command. */
export function operationCommand(operation: Operation): Command {
  if (typeof operation !== 'object' || operation === null) throw new TypeError('an operation must be an object');
  const [names, other] = OPERATION_NAMES.filter(([kind]) => Object.hasOwn(operation, kind));
  if (names === undefined || other !== undefined)
    throw new TypeError('an operation must have exactly one of put, append, delete and increment');
  demandNames(names[0], operation, names);
  if ('put' in operation) return withValue(COMMAND.put, operation.put, operation.value, ttlOf(operation));
  if ('append' in operation) return withValue(COMMAND.append, operation.append, operation.value);
  if ('delete' in operation) {
    demandBytes(operation.delete, 'key');
    return command(COMMAND.delete, operation.delete);
  }
  demandBytes(operation.increment, 'key');
  demandInteger(operation.by, 'the "by" field of an increment', -Number.MAX_SAFE_INTEGER);
  return incrementCommand(operation.increment, operation.by, ttlOf(operation));
}

export function incrementCommand(key: Bytes, by: number, ttlMs: number): Command {
  const ttl = ttlMs === 0 ? NOTHING : new Uint8Array(BigUint64Array.of(BigInt(ttlMs)).buffer);
  return command(COMMAND.increment, key, ttl, by);
}

function withValue(kind: number, key: Bytes, value: Bytes, number = 0): Command {
  demandBytes(key, 'key');
  demandBytes(value, 'value');
  return command(kind, key, value, number);
}

/** Creates the header command that precedes a transaction's conditions and operations. */
export function transactCommand(parts: number): Command {
  return { kind: COMMAND.transact, flags: 0, parts, key: NOTHING, value: NOTHING, number: 0 };
}

/** Copies bytes that the caller may modify as soon as the call returns. */
export function keep(value: Bytes): Uint8Array {
  return copyBytes(value);
}
