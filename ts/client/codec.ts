// Decodes stored bytes into the key and value types that the application selected, for example with `store.as('utf8',
// 'bytes')`.
import { type Bytes, copyBytes, type OwnedBytes } from '../base/bytes.js';
import { formatCount } from '../base/format.js';
import type { Encoding, EncodingName } from './key-value.js';

const STRICT_UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * Decoders for keys and values. `key` and `value` may return their argument without copying it, so the caller must not
 * overwrite those bytes later. (`OwnedBytes` is a `Uint8Array` that is not backed by shared memory.)
 */
export interface Codec<K, V> {
  /**
   * Converts a key that the application supplied, as a string or bytes, to `K`, so that a result can include it. Always
   * copies.
   */
  fromCallerKey(callerKey: Bytes): K;
  key(bytes: OwnedBytes): K;
  value(bytes: OwnedBytes): V;
}

const asBytes = (bytes: OwnedBytes): OwnedBytes => bytes;

/** @throws TypeError if the bytes are not valid UTF-8. */
function asText(bytes: Uint8Array): string {
  try {
    return STRICT_UTF8.decode(bytes);
  } catch (cause) {
    throw new TypeError(`cannot decode ${formatCount(bytes.length, 'byte')} as UTF-8; use as('bytes', 'bytes')`, {
      cause,
    });
  }
}

const DECODERS: { readonly [Name in EncodingName]: (bytes: OwnedBytes) => Encoding[Name] } = {
  bytes: asBytes,
  utf8: asText,
};

export function createCodec<KeyEncoding extends EncodingName, ValueEncoding extends EncodingName>(
  keyEncoding: KeyEncoding,
  valueEncoding: ValueEncoding,
): Codec<Encoding[KeyEncoding], Encoding[ValueEncoding]> {
  const decodeKey = getDecoder(keyEncoding);
  const decodeValue = getDecoder(valueEncoding);
  return { fromCallerKey: (callerKey) => decodeKey(copyBytes(callerKey)), key: decodeKey, value: decodeValue };
}

function getDecoder<Name extends EncodingName>(name: Name): (bytes: OwnedBytes) => Encoding[Name] {
  if (!Object.hasOwn(DECODERS, name)) throw new TypeError(`encoding must be 'utf8' or 'bytes', got ${String(name)}`);
  return DECODERS[name];
}
