// Reads tokens from options or files, for client commands and for `eraft serve`.
import { readFileSync } from 'node:fs';
import { validateToken } from '../base/token.js';
import { UsageError } from './exit.js';

/**
 * Returns the token, given either directly or in a file. Returns undefined if neither is set.
 *
 * @param flag - The flag that takes the token itself, for error messages. The file flag is `flag` plus `-file`.
 * @throws UsageError, or EraftError ERAFT_CONFIG for an invalid token.
 */
export function resolveSecret(
  flag: string,
  token: string | undefined,
  file: string | undefined,
  lengthMin = 1,
): string | undefined {
  if (file === undefined) return token === undefined ? undefined : validateToken(token, flag, lengthMin);
  if (token !== undefined)
    throw new UsageError(`${flag} and ${flag}-file cannot be combined`, 'both specify the token', 'remove one of them');
  return validateToken(readFlagFile(`${flag}-file`, file).trim(), `the content of ${flag}-file`, lengthMin);
}

/** The error omits the path, in case the user passed the token itself by mistake. */
export function readFlagFile(flag: string, file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    const reason = code === 'ENOENT' ? 'the file does not exist' : `reading it failed with ${code}`;
    throw new UsageError(`cannot read the file given by ${flag}`, reason, 'specify a readable file');
  }
}
