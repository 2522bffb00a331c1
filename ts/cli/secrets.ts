// Tokens, as commands and replicas are given them.
import { readFileSync } from 'node:fs';
import { checkedToken } from '../base/token.js';
import { UsageError } from './exit.js';

/**
 * The token that is given as it is, or in a file.
 *
 * @param flag - of the first; that of the file ends with `-file`
 * @throws UsageError, EraftError ERAFT_CONFIG
 */
export function secretOf(
  flag: string,
  token: string | undefined,
  file: string | undefined,
  lengthMin = 1,
): string | undefined {
  if (file === undefined) return token === undefined ? undefined : checkedToken(token, flag, lengthMin);
  if (token !== undefined)
    throw new UsageError(`${flag} and ${flag}-file together`, 'there can be only one token', 'remove one of them');
  return checkedToken(read(flag, file).trim(), `the content of ${flag}-file`, lengthMin);
}

/** The path is not told: it may be the token itself. */
function read(flag: string, file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    const why = code === 'ENOENT' ? 'there is no such file' : `the system says ${code}`;
    throw new UsageError(`cannot read the file of ${flag}-file`, why, 'name a readable file');
  }
}
