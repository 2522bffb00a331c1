import { EraftError } from './errors.js';

/** A token, or who tells the present one: that is asked for each connection. */
export type TokenSource = string | (() => string);

/** Tokens are not stretched, and guessing is not slowed down: it has to be hopeless. */
export const ROOT_TOKEN_LENGTH_MIN = 32;

/** It has to fit into a header. The message never shows it. @throws EraftError ERAFT_CONFIG */
export function checkedToken(token: unknown, name: string, lengthMin = 1): string {
  if (typeof token === 'string' && token.length >= lengthMin && /^[!-~]{1,512}$/.test(token)) return token;
  if (token instanceof Promise)
    throw new EraftError('ERAFT_CONFIG', `${name} is a promise: fetch it ahead, and give the string`);
  throw new EraftError(
    'ERAFT_CONFIG',
    `${name} must be ${lengthMin} to 512 characters of ASCII, without spaces or line ends`,
  );
}
