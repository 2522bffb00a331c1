// Decodes stored bytes into the key and value types that the caller selected with `as()`.
import { type Bytes, copyBytes, type OwnBytes } from '../base/bytes.js';
import type { E, Encoding } from './key-value.js';

const STRICT_TEXT = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * Decoders for keys and values. `key` and `value` take ownership of their argument, and may return it without copying.
 */
export interface Codec<K, V> {
  /** Copies a key that the caller passed in, and converts it to the result type. */
  keyOf(given: Bytes): K;
  key(bytes: OwnBytes): K;
  value(bytes: OwnBytes): V;
}

const asBytes = (bytes: OwnBytes): OwnBytes => bytes;

/** @throws TypeError if the bytes are not valid UTF-8. */
function asText(bytes: Uint8Array): string {
  try {
    return STRICT_TEXT.decode(bytes);
  } catch (cause) {
    throw new TypeError(`cannot decode ${bytes.length} bytes as UTF-8; read them with as('bytes', 'bytes')`, {
      cause,
    });
  }
}

const OF: { readonly [A in E]: (bytes: OwnBytes) => Encoding[A] } = { bytes: asBytes, utf8: asText };

export function codecOf<A extends E, B extends E>(key: A, value: B): Codec<Encoding[A], Encoding[B]> {
  const decodeKey = demandEncoding(key);
  const decodeValue = demandEncoding(value);
  return { keyOf: (given) => decodeKey(copyBytes(given)), key: decodeKey, value: decodeValue };
}

function demandEncoding<A extends E>(name: A): (bytes: OwnBytes) => Encoding[A] {
  if (!Object.hasOwn(OF, name)) throw new TypeError(`encoding must be 'utf8' or 'bytes', got ${String(name)}`);
  return OF[name];
}
