// Validators that check whether JSON from another process matches its declared type. Unlisted fields are ignored.

export type Validator = (value: unknown) => boolean;

export const isNonNegativeInteger: Validator = (value) => Number.isSafeInteger(value) && (value as number) >= 0;
export const isBoolean: Validator = (value) => typeof value === 'boolean';

export function isString(lengthMax = Number.POSITIVE_INFINITY): Validator {
  return (value) => typeof value === 'string' && value.length <= lengthMax;
}

export function isOptional(validator: Validator): Validator {
  return (value) => value === undefined || validator(value);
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
