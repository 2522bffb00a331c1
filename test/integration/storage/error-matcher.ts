import { EraftError, type ErrorCode } from '../../../ts/base/errors.js';

/**
 * Returns a matcher for `assert.throws` and `assert.rejects` that accepts an `EraftError` with this code and a matching
 * message.
 */
export function errorWithCode(code: ErrorCode, message = /./): (error: unknown) => boolean {
  return (error) => {
    if (!EraftError.is(error)) return false;
    return error.code === code && message.test(error.message);
  };
}
