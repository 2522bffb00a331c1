// Prepares values for `postMessage`, which by itself drops the class and the fields of an error, and rejects proxies.
import { types } from 'node:util';
import { EraftError, isErrorCode } from '../base/errors.js';

/** Marks a serialized error, and holds the name of its class. */
const ERROR_CLASS = '\0errorClass';
const BUILT_IN_ERRORS = [TypeError, RangeError, SyntaxError];
/** Deeper values are left out, which also ends a cycle of causes. */
const DEPTH_MAX = 12;

export function serialize(value: unknown, depth = 0): unknown {
  if (depth > DEPTH_MAX) return undefined;
  // These cannot be cloned. An object in their place still fails the validation of an option.
  if (typeof value === 'function' || typeof value === 'symbol') return { type: typeof value };
  return mapChildren(types.isNativeError(value) ? fieldsOf(value) : value, (child) => serialize(child, depth + 1));
}

export function deserialize(value: unknown): unknown {
  const copy = mapChildren(value, deserialize);
  return isRecord(copy) && ERROR_CLASS in copy ? toError(copy) : copy;
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === '[object Object]';
}

function mapChildren(value: unknown, convert: (child: unknown) => unknown): unknown {
  if (Array.isArray(value)) return Array.from(value, convert);
  if (!isRecord(value)) return value;
  return Object.fromEntries(fieldNames(value).map((name) => [name, convert(value[name])]));
}

/** Includes inherited fields and getters. Otherwise an option such as `tls.clientCerts` could vanish silently. */
function fieldNames(record: Record<string, unknown>): string[] {
  const names = Object.keys(record);
  for (let base = Object.getPrototypeOf(record); base && base !== Object.prototype; base = Object.getPrototypeOf(base))
    for (const name of Object.getOwnPropertyNames(base))
      if (name !== '__proto__' && typeof record[name] !== 'function') names.push(name);
  return names;
}

function fieldsOf(error: Error): object {
  const { name, message, stack, cause } = error;
  const fields = { ...error, message, stack, cause, [ERROR_CLASS]: name };
  return EraftError.is(error) ? { ...fields, outcome: error.outcome, [ERROR_CLASS]: 'EraftError' } : fields;
}

function toError({ [ERROR_CLASS]: className, message, cause, outcome, ...fields }: Record<string, unknown>): Error {
  const details = { ...(cause !== undefined && { cause }), outcome: outcome as EraftError['outcome'] };
  const BuiltInError = BUILT_IN_ERRORS.find(({ name }) => name === className) ?? Error;
  const error =
    className === 'EraftError' && isErrorCode(fields.code)
      ? new EraftError(fields.code, String(message), details)
      : new BuiltInError(String(message), details);
  return Object.assign(error, fields);
}
