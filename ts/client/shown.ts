import { isUtf8 } from 'node:buffer';
import type { Bytes } from '../base/bytes.js';

const SHOWN_MAX = 40;

/** Formats a key for a message: quoted if it is valid UTF-8, and otherwise in hex. Long keys are truncated. */
export function shown(key: Bytes): string {
  const bytes = Buffer.from(key);
  if (!isUtf8(bytes)) return `0x${bytes.toString('hex', 0, SHOWN_MAX / 2)}${bytes.length > SHOWN_MAX / 2 ? '…' : ''}`;
  const text = bytes.toString();
  return text.length > SHOWN_MAX ? `${JSON.stringify(text.slice(0, SHOWN_MAX))}…` : JSON.stringify(text);
}
