// Reloads the root token when its file changes. Like the TLS files, the file is polled, which works on every file
// system and through swapped symlinks.
import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { text } from 'node:stream/consumers';
import { sleep, systemClock } from '../../base/clock.js';
import { errorMessage } from '../../base/errors.js';
import { KiB } from '../../base/limits.js';
import type { Logger } from '../../base/logger.js';
import { ROOT_TOKEN_LENGTH_MIN, validateToken } from '../../base/token.js';

const POLL_INTERVAL_MS = 1_000;
const FILE_BYTES_MAX = 4 * KiB;

/**
 * Calls `onChange` with each new token, for the life of the process, by the second poll after the change. The reload is
 * logged once `onChange` has resolved. An unusable file leaves the token as it is.
 */
export async function watchRootTokenFile(
  path: string,
  initial: string,
  onChange: (token: string) => Promise<void>,
  logger: Logger,
  clock = systemClock({ keepAlive: false }),
): Promise<void> {
  // A pipe can be read only once, and opening it again may block.
  if ((await stat(path).catch(() => undefined))?.isFile() === false) return;
  let current = initial;
  let lastRead = initial;
  let lastProblem: string | undefined;
  for (;;) {
    await sleep(clock, POLL_INTERVAL_MS);
    try {
      const previous = lastRead;
      lastRead = (await text(createReadStream(path, { end: FILE_BYTES_MAX }))).trim();
      // Two polls must agree, because a partly written token can look valid.
      if (lastRead !== previous) continue;
      const token = validateToken(lastRead, 'the content of --root-token-file', ROOT_TOKEN_LENGTH_MIN);
      lastProblem = undefined;
      if (token === current) continue;
      current = token;
      await onChange(token);
      logger.info('reloaded the root token', { event: 'root-token-reloaded' });
    } catch (error) {
      const reason = errorMessage(error);
      if (reason !== lastProblem)
        logger.warn('cannot reload the root token; the previous one stays valid', {
          event: 'root-token-unusable',
          reason,
        });
      lastProblem = reason;
    }
  }
}
