// Assertions on messages that need no edit when a message is reworded: codes, the values it names, and golden text.
import assert from 'node:assert/strict';
import { tmpdir } from 'node:os';
import { EraftError, type ErrorCode } from '../../ts/base/errors.js';
import type { AssertGolden } from './golden.js';

/** Replaces hexadecimal ids and numbers, for text that names node ids, indexes, sizes or times that may vary. */
export function maskNumbers(text: string): string {
  const withoutIds = text.replaceAll(/\b[0-9a-f]{16,}\b/g, '<id>');
  // Digits in the path of the temporary directory stay, so that goldenFile still recognizes and masks that path.
  return withoutIds
    .split(tmpdir())
    .map((part) => part.replaceAll(/\d+/g, 'N'))
    .join(tmpdir());
}

/** Asserts that `text` contains each of `values`, and not merely as a part of a longer word or number. */
export function assertMentions(text: string | undefined, ...values: readonly (string | number)[]): void {
  for (const value of values) {
    assert.match(text ?? '', new RegExp(`(?<!\\w)${String(value).replaceAll(/\W/g, '\\$&')}(?!\\w)`));
  }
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

/** Like {@link goldenErrors}, for the errors of a Redis client. `prefix` is the first word of the reply, such as `ERR`. */
export function goldenReplies(assertGolden: AssertGolden) {
  return (label: string, prefix: string) =>
    ({ message }: Error): true => {
      assert.equal(message.split(' ', 1)[0], prefix, message);
      assertGolden(label, message);
      return true;
    };
}
