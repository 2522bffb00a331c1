// Validators that check whether JSON from another process matches its declared type. Unlisted fields are ignored.

export type Check = (value: unknown) => boolean;

export const isCount: Check = (value) => Number.isSafeInteger(value) && (value as number) >= 0;
export const isFlag: Check = (value) => typeof value === 'boolean';

export function isText(most = Number.POSITIVE_INFINITY): Check {
  return (value) => typeof value === 'string' && value.length <= most;
}

export function isAbsentOr(check: Check): Check {
  return (value) => value === undefined || check(value);
}

export function isListOf(check: Check, most = Number.POSITIVE_INFINITY): Check {
  return (value) => Array.isArray(value) && value.length <= most && value.every(check);
}

export function hasFields(form: Readonly<Record<string, Check>>): Check {
  const checks = Object.entries(form);
  return (value) =>
    typeof value === 'object' && value !== null && checks.every(([name, check]) => check(Reflect.get(value, name)));
}
