// Assertions and masks for messages and command output that do not depend on their wording.
import assert from 'node:assert/strict';
import { EraftError, type ErrorCode } from '../../ts/base/errors.js';

/** Asserts that `text` contains each value as a whole token, in any order: 3 matches neither "13" nor "0.3". */
export function assertMentions(text: string, ...values: readonly (string | number)[]): void {
  for (const value of values) assert.ok(mentions(text, value), `${value} is missing from: ${text}`);
}

/** The predicate behind {@link assertMentions}, for polling. */
export function mentions(text: string, ...values: readonly (string | number)[]): boolean {
  return values.every((value) => {
    const escaped = String(value).replaceAll(/\W/g, '\\$&');
    return new RegExp(`(?<!\\w|\\d\\.)${escaped}(?!\\w|\\.\\d)`).test(text);
  });
}

/** Replaces each number, version and IPv4 address with `<n>`. Digits inside a name or a path are kept. */
export function maskNumbers(text: string): string {
  return text.replaceAll(/(?<![\w/.-])\d+(\.\d+)*/g, '<n>');
}

export function firstLine(text: string): string {
  return text.trim().split('\n')[0] ?? '';
}

export function lastLine(text: string): string {
  return text.trim().split('\n').at(-1) ?? '';
}

/** The cells of the first table row that matches `row`. Columns are separated by two or more spaces. */
export function cellsOf(table: string, row: RegExp): string[] {
  const line = table.split('\n').find((each) => row.test(each));
  assert.ok(line !== undefined, `no row matches ${row}:\n${table}`);
  return line.trim().split(/ {2,}/);
}

/** Asserts that `call` rejects with an `EraftError` that has `code`, and returns the error's message. */
export async function rejectionMessage(call: Promise<unknown>, code: ErrorCode): Promise<string> {
  const error = await call.then(
    () => assert.fail(`expected a rejection with ${code}`),
    (reason: unknown) => reason,
  );
  if (!EraftError.is(error)) throw error;
  assert.equal(error.code, code, `expected ${code}, got ${error.code}: ${error.message}`);
  return error.message;
}
