// The status line that shows the progress of a long command.
import type { Io } from './io.js';

const REFRESH_INTERVAL_MS = 500;
const APPEND_INTERVAL_MS = 10_000;
const TERMINAL_COLUMNS_DEFAULT = 80;
const CLEAR_LINE = '\r\x1b[K';

const lineOf = (text: string): string => `eraft: ${text}`;

/** The last column stays empty, because a line that wraps cannot be cleared. */
const lineLengthMax = ({ columns }: Io['stderr']): number => (columns || TERMINAL_COLUMNS_DEFAULT) - 1;

/** Returns whether `withStatusLine` would show `text` without truncating it. */
export function fitsStatusLine({ stderr }: Io, text: string): boolean {
  return stderr.isTTY !== true || lineOf(text).length <= lineLengthMax(stderr);
}

/** Shows `describe()` until `work` settles: on one live line of a terminal, or else on a new line now and then. */
export async function withStatusLine<R>({ stderr }: Io, describe: () => string, work: Promise<R>): Promise<R> {
  const refresh = () => stderr.write(CLEAR_LINE + lineOf(describe()).slice(0, lineLengthMax(stderr)));
  const append = () => stderr.write(`${lineOf(describe())}\n`);
  const timer = stderr.isTTY ? setInterval(refresh, REFRESH_INTERVAL_MS) : setInterval(append, APPEND_INTERVAL_MS);
  try {
    return await work;
  } finally {
    clearInterval(timer);
    if (stderr.isTTY === true) stderr.write(CLEAR_LINE);
  }
}
