// Formats application values as text, so that they can be recorded, compared and printed in failure messages.
import { createHash } from 'node:crypto';
import { inspect } from 'node:util';
import type { Bytes } from '../base/bytes.js';

const CHARS_MAX = 1_000;
const UNTRUNCATED = { depth: null, maxArrayLength: null, maxStringLength: null, breakLength: Number.POSITIVE_INFINITY };

/**
 * Returns a canonical text for `value`. It ignores the order of object keys, map entries and set elements, and treats a
 * Buffer as a Uint8Array.
 */
export function formatValue(value: unknown): string {
  if (value instanceof Error) return String(value); // omit the stack, which differs between replicas
  const text = inspect(value, { ...UNTRUNCATED, sorted: true, compact: true, customInspect: false });
  return text.replaceAll(/Buffer(\(\d+\)) \[Uint8Array\]/g, 'Uint8Array$1');
}

/** Truncates a long text and appends its hash, so that different texts remain different. */
export function abbreviate(text: string): string {
  return text.length <= CHARS_MAX ? text : `${text.slice(0, CHARS_MAX / 2)}… (${digestOf(text)})`;
}

export function digestOf(bytes: Bytes): string {
  return createHash('sha256').update(bytes).digest('hex').slice(0, 16);
}
