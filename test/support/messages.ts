// Assertions on error messages and CLI output. They check the error code and the values that the text names, or compare
// the text with a golden file (see golden.ts). Golden files are regenerated, so rewording a message requires no edit to
// a test.
import assert from 'node:assert/strict';
import { EraftError, type ErrorCode } from '../../ts/base/errors.js';
import { type AssertGolden, maskTemporaryDirectories } from './golden.js';

/** Replaces hexadecimal ids and numbers, for text that names node ids, indexes, sizes or times that may vary. */
export function maskNumbers(text: string): string {
  return maskTemporaryDirectories(text)
    .replaceAll(/\b[0-9a-f]{16,}\b/g, '<id>')
    .replaceAll(/\d+/g, 'N');
}

/** Asserts that `text` contains each value as a whole token, in any order: 3 matches neither "13" nor "0.3". */
export function assertMentions(text: string | undefined, ...values: readonly (string | number)[]): void {
  for (const value of values) assert.ok(mentions(text ?? '', value), `${value} is missing from: ${text}`);
}

/** The predicate behind {@link assertMentions}, for polling. */
export function mentions(text: string, ...values: readonly (string | number)[]): boolean {
  return values.every((value) => {
    const escaped = String(value).replaceAll(/\W/g, '\\$&');
    return new RegExp(`(?<!\\w|\\d\\.)${escaped}(?!\\w|\\.\\d)`).test(text);
  });
}

/** The whole numbers in `text`, in order. */
export function numbersIn(text: string): number[] {
  return (text.match(/\d+/g) ?? []).map(Number);
}

export function firstLine(text: string): string {
  return text.trim().split('\n')[0] ?? '';
}

export function lastLine(text: string): string {
  return text.trim().split('\n').at(-1) ?? '';
}

/** The cells of the first table row that matches `row`. Columns are separated by two or more spaces. */
export function cellsOf(table: string, row: RegExp): string[] {
  const line = table.split('\n').find((candidate) => row.test(candidate));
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

type ErrorClass = new (...args: never[]) => Error;

export interface GoldenErrorOptions {
  /** Values that the message must name. They are checked before `mask` is applied. */
  readonly mentions?: readonly (string | number)[];
  /** Removes the parts of the message that vary between runs. */
  readonly mask?: (message: string) => string;
}

/**
 * Returns a factory of validators for `assert.throws` and `assert.rejects`. A validator checks the error's code or
 * class, and compares its message with the golden section `label`.
 *
 * @example
 * const goldenError = goldenErrors(goldenFile(import.meta.url));
 * await assert.rejects(store.serve(options), goldenError('serve twice', 'ERAFT_CONFIG'));
 */
export function goldenErrors(assertGolden: AssertGolden) {
  return (label: string, kind: ErrorCode | ErrorClass, { mentions = [], mask }: GoldenErrorOptions = {}) =>
    (error: unknown): true => {
      assert.ok(error instanceof Error, `${label}: expected an error, got ${error}`);
      const actual = EraftError.is(error) ? error.code : error.name;
      assert.equal(actual, typeof kind === 'string' ? kind : kind.name, `${label}: ${actual}: ${error.message}`);
      assertMentions(error.message, ...mentions);
      assertGolden(label, mask?.(error.message) ?? error.message);
      return true;
    };
}

/**
 * Like {@link goldenErrors}, for the errors of a Redis client. `prefix` is the first word of the reply, such as `ERR`.
 */
export function goldenReplies(assertGolden: AssertGolden) {
  return (label: string, prefix: string) =>
    ({ message }: Error): true => {
      assert.equal(message.split(' ', 1)[0], prefix, message);
      assertGolden(label, message);
      return true;
    };
}
