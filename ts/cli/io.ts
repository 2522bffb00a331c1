// The standard streams and the environment that commands use (replaceable in tests), and helpers for input and output.
import { isUtf8 } from 'node:buffer';
import { realpathSync } from 'node:fs';
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable, Writable } from 'node:stream';

export interface Io {
  readonly stdin: Readable & { readonly isTTY?: boolean };
  readonly stdout: Writable & { readonly isTTY?: boolean; readonly columns?: number };
  readonly stderr: Writable & { readonly isTTY?: boolean; readonly columns?: number };
  readonly environment: Readonly<Record<string, string | undefined>>;
}

export const PROCESS_IO: Io = {
  stdin: process.stdin,
  stdout: process.stdout,
  stderr: process.stderr,
  environment: process.env,
};

/** The characters that can command a terminal, break a line, or reorder the text around them. */
const CONTROL_CHARACTERS = /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu;

/**
 * Replaces control characters with escapes such as `\u001b`, except for those in `allowed`. JSON stays valid, and keeps
 * its meaning.
 */
export function escapeControls(text: string, allowed = ''): string {
  return text.replace(CONTROL_CHARACTERS, (character) =>
    allowed.includes(character) ? character : `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Replaces control characters with spaces, so that untrusted text cannot forge a line or command a terminal. */
export const blankOutControls = (line: string): string => line.replaceAll(/\p{Cc}/gu, ' ');

/**
 * Escapes `text` if `stream` is a terminal, so that stored or remote text cannot control it. Newlines and tabs are
 * kept.
 */
export function escapeForTerminal(stream: Io['stdout'], text: string): string {
  return stream.isTTY === true ? escapeControls(text, '\n\t') : text;
}

/** Decodes UTF-8. If the bytes are not UTF-8, each one outside ASCII becomes `\xNN`, and a backslash is doubled. */
export function escapeInvalidUtf8(bytes: Uint8Array): string {
  if (isUtf8(bytes)) return Buffer.from(bytes).toString();
  const escapeByte = (byte: string): string => (byte === '\\' ? '\\\\' : `\\x${byte.charCodeAt(0).toString(16)}`);
  return Buffer.from(bytes)
    .toString('latin1')
    .replace(/[\\\x80-\xff]/g, escapeByte);
}

/**
 * Writes `chunk` and waits until it is flushed, so that the process can exit without losing output. Resolves with false
 * if the reader has closed the pipe. Output to a terminal passes through `escapeForTerminal`, and then `addColour`.
 */
export function write(
  stream: Io['stdout'],
  chunk: string | Uint8Array,
  addColour = (text: string) => text,
): Promise<boolean> {
  const output =
    stream.isTTY === true ? addColour(escapeForTerminal(stream, escapeInvalidUtf8(Buffer.from(chunk)))) : chunk;
  return new Promise((resolve, reject) => {
    stream.write(output, (error) => {
      if (error === null || error === undefined) resolve(true);
      // The reader closed the pipe (`eraft scan | head`), which is not an error.
      else if ('code' in error && error.code === 'EPIPE') resolve(false);
      else reject(error);
    });
  });
}

/** Prints a command's result: `value` if --json is set, and `text` otherwise. */
export function writeResult(
  io: Io,
  flags: { readonly json?: boolean },
  value: unknown,
  text: string,
): Promise<boolean> {
  return write(io.stdout, flags.json === true ? `${JSON.stringify(value, null, 2)}\n` : text);
}

/** Like `writeResult`, but prints the JSON on one line, and adds a newline to `text`. */
export function writeResultLine(
  io: Io,
  flags: { readonly json?: boolean },
  value: unknown,
  text: string,
): Promise<boolean> {
  return write(io.stdout, `${flags.json === true ? JSON.stringify(value) : text}\n`);
}

/** Formats rows of cells as lines with aligned columns. Control characters in a cell are escaped. */
export function formatTable(rawRows: readonly (readonly string[])[]): string[] {
  const rows = rawRows.map((cells) => cells.map((cell) => escapeControls(cell)));
  const widths = (rows[0] ?? []).map((_, column) => Math.max(...rows.map((cells) => (cells[column] ?? '').length)));
  return rows.map((cells) =>
    cells
      .map((cell, column) => cell.padEnd(widths[column] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}

/** Returns the absolute path with symbolic links resolved. */
export function resolveRealPath(path: string): string {
  const absolute = resolve(path);
  try {
    return realpathSync(absolute);
  } catch {
    return absolute; // the error is reported when the path is opened
  }
}

/** Asks on standard error, and returns the first line of standard input without surrounding spaces. */
export async function prompt({ stdin, stderr }: Io, question: string): Promise<string> {
  await write(stderr, question);
  const lines = createInterface({ input: stdin });
  const { value: answer = '' } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  return answer.trim();
}
