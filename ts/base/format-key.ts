import { isUtf8 } from 'node:buffer';
import type { Bytes } from './bytes.js';

const DISPLAY_CHARS_MAX = 40;

/** Formats a key for a message: quoted if it is valid UTF-8, and otherwise in hex. Long keys are truncated. */
export function formatKey(key: Bytes): string {
  const bytes = Buffer.from(key);
  if (!isUtf8(bytes))
    return `0x${bytes.toString('hex', 0, DISPLAY_CHARS_MAX / 2)}${bytes.length > DISPLAY_CHARS_MAX / 2 ? '…' : ''}`;
  const text = bytes.toString();
  return text.length > DISPLAY_CHARS_MAX
    ? `${JSON.stringify(text.slice(0, DISPLAY_CHARS_MAX))}…`
    : JSON.stringify(text);
}
