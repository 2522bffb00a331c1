// Converts keys and values, which are arbitrary bytes, to and from editable text. An invisible or non-text byte is
// escaped as \xNN and a backslash as \\, so the conversion is reversible.
import type { JsonBytes } from '../base/bytes.js';
import { formatTupleKey, parseTupleKey } from '../base/tuple-text.js';

/** Control characters, bidirectional marks, zero-width characters, non-ASCII spaces, and leading or trailing spaces. */
const INVISIBLE_CHARACTERS = /[\p{C}\p{Default_Ignorable_Code_Point}]|(?! )\p{Z}|^ | $/gu;

const utf8 = (text: string): Uint8Array => new TextEncoder().encode(text);
const toHex = (bytes: Iterable<number>, bytePrefix: string): string =>
  Array.from(bytes, (byte) => bytePrefix + byte.toString(16).padStart(2, '0')).join('');

export function fromJsonBytes(json: JsonBytes): Uint8Array {
  return typeof json === 'string' ? utf8(json) : Uint8Array.from(atob(json.base64), (char) => char.charCodeAt(0));
}

/** Always uses base64, unlike the server's function of this name, which needs Node.js. */
export function toJsonBytes(bytes: Uint8Array): JsonBytes {
  return { base64: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join('')) };
}

export function escapeBytes(json: JsonBytes): string {
  if (typeof json === 'string')
    return json.replaceAll('\\', '\\\\').replace(INVISIBLE_CHARACTERS, (char) => toHex(utf8(char), '\\x'));
  return atob(json.base64)
    .replaceAll('\\', '\\\\')
    .replace(/[^!-~]/g, (char) => toHex([char.charCodeAt(0)], '\\x'));
}

export function escapeRawBytes(bytes: Uint8Array): string {
  try {
    return escapeBytes(new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes));
  } catch {
    return escapeBytes(toJsonBytes(bytes));
  }
}

/** The inverse of `escapeBytes`. `text.split` puts literal text at the even indexes, and escapes at the odd ones. */
export function unescapeBytes(text: string): Uint8Array {
  const parts = text.split(/(\\\\|\\x[\da-fA-F]{2})/).flatMap((part, i) => {
    if (i % 2 === 0) return [...utf8(part)];
    return part === '\\\\' ? 0x5c : Number.parseInt(part.slice(2), 16);
  });
  return Uint8Array.from(parts);
}

/** Like `escapeBytes`, but shows a tuple as an array. In text that would be read as a tuple, `[` is escaped. */
export function escapeKey(json: JsonBytes): string {
  return formatTupleKey(fromJsonBytes(json)) ?? escapeTupleSyntax(escapeBytes(json));
}

function escapeTupleSyntax(escaped: string): string {
  return parseTupleKey(escaped) ? escaped.replace('[', '\\x5b') : escaped;
}

/** The inverse of `escapeKey`. */
export function unescapeKey(text: string): Uint8Array {
  return parseTupleKey(text) ?? unescapeBytes(text);
}

/** Like `preview`, for a key. */
export function previewKey(json: JsonBytes): string {
  const text = escapeKey(json);
  return text.length > PREVIEW_LENGTH ? `${startOf(text)}…` : text;
}

/** Truncates text for a preview. Drops half of a surrogate pair at the end, which would be shown as other bytes. */
const startOf = (text: string): string => text.slice(0, PREVIEW_LENGTH).replace(/\p{Cs}$/u, '');

/** A multiple of 4, so that base64 can be truncated at this length. */
const PREVIEW_LENGTH = 160;

/** Returns the escaped start of a key or value, for display in a list. */
export function preview(json: JsonBytes): string {
  const full = typeof json === 'string' ? json : json.base64;
  const head = startOf(full);
  return escapeBytes(typeof json === 'string' ? head : { base64: head }) + (head === full ? '' : '…');
}

/**
 * Returns whether the value can be edited in a textarea without escaping. A textarea normalizes carriage returns and
 * hides other control characters.
 */
export function isPlainText(json: JsonBytes): json is string {
  return typeof json === 'string' && !/(?![\n\t])\p{Cc}|\p{Bidi_Control}/u.test(json);
}

/** Percent-encodes arbitrary bytes for a URL query. */
export function encodeQueryBytes(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) =>
    byte < 0x80 ? encodeURIComponent(String.fromCharCode(byte)) : toHex([byte], '%'),
  ).join('');
}

export function startsWith(key: JsonBytes, prefix: JsonBytes): boolean {
  const bytes = fromJsonBytes(key);
  return fromJsonBytes(prefix).every((byte, i) => byte === bytes[i]);
}
