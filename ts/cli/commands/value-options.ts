// Reads the value of a write, and chooses the encoding in which keys and values are printed.
import { readFileSync } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import type { OutputEncoding } from '../columns.js';
import { UsageError } from '../exit.js';
import type { Io } from '../io.js';

export interface EncodingFlags {
  readonly hex?: boolean;
  readonly base64?: boolean;
  readonly json?: boolean;
}

/** @throws UsageError if more than one encoding flag is set. */
export function outputEncodingFromOptions(flags: EncodingFlags): OutputEncoding | 'json' {
  const chosen = (['hex', 'base64', 'json'] as const).filter((name) => flags[name]);
  if (chosen.length > 1) {
    throw new UsageError(
      `--${chosen.join(' and --')} cannot be combined`,
      'only one output format can be used',
      'remove all but one of these flags',
    );
  }
  return chosen[0] ?? 'text';
}

/** Reads a value from the argument, from standard input (if the argument is `-`), or from a file. */
export async function readValue(text: string | undefined, file: string | undefined, io: Io): Promise<Uint8Array> {
  if (text !== undefined && file !== undefined) {
    throw new UsageError(
      'a value argument and --file cannot be combined',
      'both specify the value',
      'remove one of them',
    );
  }
  if (file !== undefined) return readValueFile(file);
  if (text === undefined) {
    throw new UsageError(
      'missing value',
      'neither a value argument nor --file was given',
      "add the value, or '-' to read it from standard input",
    );
  }
  return text === '-' ? buffer(io.stdin) : new TextEncoder().encode(text);
}

function readValueFile(file: string): Uint8Array {
  try {
    return readFileSync(file);
  } catch (error) {
    throw new UsageError(`cannot read ${file}`, (error as Error).message, 'specify a readable file');
  }
}
