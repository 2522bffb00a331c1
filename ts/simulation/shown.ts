// Values of the user as text: to keep them as they were, to compare them, and to tell them.
import { createHash } from 'node:crypto';
import { inspect } from 'node:util';
import type { Bytes } from '../base/bytes.js';

const LETTERS_MAX = 1_000;
const WHOLE = { depth: null, maxArrayLength: null, maxStringLength: null, breakLength: Number.POSITIVE_INFINITY };

/** The order within objects, maps and sets does not count, nor whether bytes are a Buffer. */
export function shown(value: unknown): string {
  if (value instanceof Error) return String(value); // without its stack, which differs
  const text = inspect(value, { ...WHOLE, sorted: true, compact: true, customInspect: false });
  return text.replaceAll(/Buffer(\(\d+\)) \[Uint8Array\]/g, 'Uint8Array$1');
}

/** Short, and still different for different texts. */
export function abridged(text: string): string {
  return text.length <= LETTERS_MAX ? text : `${text.slice(0, LETTERS_MAX / 2)}… (${digestOf(text)})`;
}

export function digestOf(bytes: Bytes): string {
  return createHash('sha256').update(bytes).digest('hex').slice(0, 16);
}
