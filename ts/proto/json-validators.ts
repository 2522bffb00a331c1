// Validators that check whether JSON from another process matches its declared type. Unlisted fields are ignored.
import { malformed } from './table-reader.js';

export type Validator = (value: unknown) => boolean;

export const isNonNegativeInteger: Validator = (value) => Number.isSafeInteger(value) && (value as number) >= 0;
export const isNumber: Validator = (value) => typeof value === 'number';
export const isString: Validator = (value) => typeof value === 'string';
export const isBoolean: Validator = (value) => typeof value === 'boolean';

export function isStringUpTo(lengthMax: number): Validator {
  return (value) => typeof value === 'string' && value.length <= lengthMax;
}

export function isOptional(validator: Validator): Validator {
  return (value) => value === undefined || validator(value);
}

export function isNullable(validator: Validator): Validator {
  return (value) => value === null || validator(value);
}

export function isListOf(validator: Validator, lengthMax = Number.POSITIVE_INFINITY): Validator {
  return (value) => Array.isArray(value) && value.length <= lengthMax && value.every(validator);
}

export function hasFields(fields: Readonly<Record<string, Validator>>): Validator {
  const validators = Object.entries(fields);
  return (value) =>
    typeof value === 'object' &&
    value !== null &&
    validators.every(([name, validator]) => validator(Reflect.get(value, name)));
}

/** `variants` has the fields for each value of the field `tagField`. */
export function isTaggedUnion(
  tagField: string,
  variants: Readonly<Record<string, Readonly<Record<string, Validator>>>>,
): Validator {
  const validators = new Map(Object.entries(variants).map(([tag, fields]) => [tag, hasFields(fields)]));
  return (value) =>
    typeof value === 'object' && value !== null && validators.get(Reflect.get(value, tagField))?.(value) === true;
}

/** @throws ERAFT_BAD_REQUEST unless `value` is an integer from 1 to `max`. */
export function requirePositiveInteger(value: unknown, max: number, fieldName: string): number {
  if (typeof value === 'number' && Number.isSafeInteger(value) && value >= 1 && value <= max) return value;
  throw malformed(`${fieldName} must be an integer from 1 to ${max}`);
}
