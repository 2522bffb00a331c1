// Converts between the keys, values and ranges of a handle and those that are stored. Everything below the handle works
// with stored keys.
import { inspect, types } from 'node:util';
import { assertBytes, type Bytes, byteLength, copyBytes, type OwnedBytes } from '../base/bytes.js';
import { EraftError, errorMessage } from '../base/errors.js';
import { formatKey } from '../base/format-key.js';
import { ALL_KEYS, intersect, type KeyRange } from '../base/key-range.js';
import { LIMITS } from '../base/limits.js';
import { BYTES_CODEC, JSON_CODEC, UTF8_CODEC } from './codecs.js';
import { createEntry } from './entry.js';
import type { Change, Codec, Entry, RangeOptions } from './key-value.js';
import { BOUNDS, resolveRange } from './range.js';
import { keyEmpty, keyTooLarge } from './size-errors.js';

/** Bytes that the application cannot modify, so that a pending call may keep them and a result may contain them. */
export type RetainedBytes = string | OwnedBytes;

export function retain(bytes: Bytes): RetainedBytes {
  return typeof bytes === 'string' ? bytes : copyBytes(bytes);
}

/** The namespace and the two codecs of a handle. The `encode` methods throw a TypeError for an invalid argument. */
export class EntryCodec<K, V> {
  readonly #keys: Codec<K>;
  readonly #values: Codec<V>;
  /** Empty if the handle addresses the whole store. */
  readonly namespace: Bytes;
  readonly #namespaceBytes: number;
  /** True if values are text or bytes, which may be empty and may be concatenated. */
  readonly #hasUnstructuredValues: boolean;

  constructor(keys: Codec<K>, values: Codec<V>, namespace: Bytes = '') {
    if ('unorderedFormat' in keys)
      throw new TypeError(
        `${keys.unorderedFormat} cannot encode keys, because it does not preserve their order; use 'tuple' or 'utf8'`,
      );
    this.#keys = keys;
    this.#values = values;
    this.namespace = namespace;
    this.#namespaceBytes = byteLength(namespace);
    this.#hasUnstructuredValues = values === (BYTES_CODEC as unknown) || values === (UTF8_CODEC as unknown);
  }

  /** Returns the codec for the namespace `prefix` inside this one. */
  withNamespace(prefix: Bytes): EntryCodec<K, V> {
    assertBytes(prefix, 'prefix');
    if (prefix.length === 0) throw new RangeError('the prefix of a namespace must not be empty');
    const shortestKeyBytes = this.#namespaceBytes + byteLength(prefix) + 1;
    if (shortestKeyBytes > LIMITS.keyBytesMax) throw keyTooLarge(shortestKeyBytes, LIMITS.keyBytesMax);
    return new EntryCodec(this.#keys, this.#values, this.#addNamespace(retain(prefix)));
  }

  /** Returns the stored key, which may be the caller's own buffer. `name` names the argument in errors. */
  encodeKey(key: unknown, name = 'key'): Bytes {
    const encoded = encode(this.#keys, key, name);
    if (encoded.length === 0) throw keyEmpty();
    return this.#addNamespace(encoded);
  }

  encodeValue(value: unknown, name = 'value'): Bytes {
    return encode(this.#values, value, name);
  }

  /** True if decoding a value may remove fields from it. */
  get mayStripFields(): boolean {
    return this.#values.keepStrippedFields !== undefined;
  }

  /** Like `encodeValue`, but keeps the fields of the value `stored` that the schema does not know. */
  encodeUpdate(value: unknown, stored: Uint8Array, storedKey: Bytes): Bytes {
    const encoded = this.encodeValue(value);
    try {
      return this.#values.keepStrippedFields?.(stored, encoded as string) ?? encoded;
    } catch (cause) {
      throw new TypeError(`cannot update the key ${this.#describeKey(storedKey)}: ${errorMessage(cause)}`, { cause });
    }
  }

  /** Returns the stored keys that satisfy all bounds. They always lie inside the namespace. */
  encodeRange(bounds: RangeOptions<unknown>): KeyRange {
    let range = ALL_KEYS;
    for (const name of BOUNDS)
      if (bounds[name] !== undefined) range = intersect(range, this.#encodeBound(name, bounds[name]));
    if (this.#namespaceBytes === 0) return range;
    // The stored key that equals the namespace is outside it, because keys are never empty.
    return intersect(range, resolveRange({ prefix: this.namespace, gt: this.namespace }));
  }

  #encodeBound(name: (typeof BOUNDS)[number], bound: unknown): KeyRange {
    const key = this.#addNamespace(encode(this.#keys, bound, name));
    const range = resolveRange({ [name]: key });
    // A tuple also stands for its *extensions*, the tuples that start with its elements; see `Bound`.
    const coversExtensions = name === 'prefix' || ((name === 'lte' || name === 'gt') && Array.isArray(bound));
    // A key of the maximum length has no extensions.
    const end =
      coversExtensions && byteLength(key) < LIMITS.keyBytesMax ? this.#keys.prefixEnd?.(bound as K) : undefined;
    if (end === undefined) return range;
    if (name === 'gt') return resolveRange({ gte: this.#addNamespace(end) });
    return resolveRange({ lt: this.#addNamespace(end), ...(name === 'prefix' && { prefix: key }) });
  }

  /** Encodes the argument of `append`, which would corrupt a structured value. */
  encodeSuffix(suffix: unknown, name: string): Bytes {
    if (!this.#hasUnstructuredValues)
      throw new TypeError("append needs a handle with 'utf8' or 'bytes' values; change other values in a transaction");
    return this.encodeValue(suffix, name);
  }

  /** The node computes the result of `increment`, so a schema or a custom codec could not check it. */
  assertCanIncrement(): void {
    if (this.#hasUnstructuredValues || this.#values === JSON_CODEC) return;
    throw new TypeError(
      "increment needs a handle with 'utf8', 'bytes' or 'json' values and no schema; use get and put in a transaction",
    );
  }

  /** Encodes the value of a lock. A lock is a key, so the handle's scans and watches must be able to decode it. */
  encodeLockValue(value: unknown): Bytes {
    if (value !== undefined) return this.encodeValue(value);
    if (this.#hasUnstructuredValues) return '';
    if (this.#values === JSON_CODEC) return 'null';
    throw new TypeError(
      "a lock is stored as a key, so it needs a value for this handle's codec; pass value, or lock through another handle",
    );
  }

  /** @throws ERAFT_DECODE_FAILED */
  decodeKey(storedKey: RetainedBytes): K {
    const isText = this.#keys === (UTF8_CODEC as unknown) && typeof this.namespace === 'string';
    if (isText && typeof storedKey === 'string') return storedKey.slice(this.namespace.length) as K;
    const bytes = typeof storedKey === 'string' ? copyBytes(storedKey) : storedKey;
    try {
      return this.#keys.decode(this.#namespaceBytes === 0 ? bytes : bytes.subarray(this.#namespaceBytes));
    } catch (cause) {
      throw decodeFailed(`the key ${formatKey(storedKey)}`, storedKey, cause);
    }
  }

  /** The result may share memory with `bytes`. @throws ERAFT_DECODE_FAILED */
  decodeValue(bytes: OwnedBytes, storedKey: Bytes): V {
    if (this.#values === (BYTES_CODEC as unknown)) return bytes as V;
    try {
      return this.#values.decode(bytes);
    } catch (cause) {
      throw decodeFailed(`the value of the key ${this.#describeKey(storedKey)}`, storedKey, cause);
    }
  }

  /** Decodes the key and value of `stored`, and keeps its other fields. @throws ERAFT_DECODE_FAILED */
  decodeEntry(stored: Entry<RetainedBytes, OwnedBytes>, isValueOmitted = false): Entry<K, V> {
    const key = this.decodeKey(stored.key);
    // The value of a collection arrives as zero bytes, which only text and bytes can decode.
    const canDecode = !isValueOmitted && (stored.collection === undefined || this.#hasUnstructuredValues);
    const value = canDecode ? this.decodeValue(stored.value, stored.key) : (undefined as V);
    return createEntry(key, value, stored.revision, stored.ttlMs, stored.collection);
  }

  /** Returns the event for a written entry, or for a deleted key, which has no `value`. Never throws. */
  decodeChange(stored: Entry<OwnedBytes, OwnedBytes> | { key: OwnedBytes; revision: number }): Change<K, V> {
    const { revision } = stored;
    try {
      if ('value' in stored) return { type: 'put', ...this.decodeEntry(stored) };
      return { type: 'delete', key: this.decodeKey(stored.key), revision };
    } catch (error) {
      return { type: 'invalid', ...this.#tryDecodeKey(stored.key), revision, error: error as EraftError };
    }
  }

  #tryDecodeKey(storedKey: OwnedBytes): { key: K } | undefined {
    try {
      return { key: this.decodeKey(storedKey) };
    } catch {
      return undefined;
    }
  }

  /** Formats a key as the application wrote it. */
  #describeKey(storedKey: Bytes): string {
    const key = this.decodeKey(retain(storedKey));
    const text = types.isUint8Array(key) ? formatKey(key) : inspect(key, { breakLength: Number.POSITIVE_INFINITY });
    return this.#namespaceBytes === 0 ? text : `${text} in the namespace ${formatKey(this.namespace)}`;
  }

  #addNamespace(key: Bytes): Bytes {
    if (this.#namespaceBytes === 0) return key;
    if (typeof key === 'string' && typeof this.namespace === 'string') return this.namespace + key;
    return Buffer.concat([Buffer.from(this.namespace), Buffer.from(key)]);
  }
}

/** The codec of `Client` and `Store` themselves: bytes, and no namespace. */
export const RAW_ENTRIES: EntryCodec<OwnedBytes, OwnedBytes> = new EntryCodec(BYTES_CODEC, BYTES_CODEC);

function encode(codec: Codec<unknown>, argument: unknown, name: string): Bytes {
  if (codec !== BYTES_CODEC) return runEncoder(codec, argument, name);
  assertBytes(argument, name);
  return argument;
}

function runEncoder(codec: Codec<unknown>, argument: unknown, name: string): Bytes {
  try {
    const encoded = codec.encode(argument);
    assertBytes(encoded, 'its encoded form');
    return retain(encoded); // A codec may reuse its buffer for the next argument of the same call.
  } catch (cause) {
    throw new TypeError(`invalid ${name}: ${errorMessage(cause)}`, { cause });
  }
}

function decodeFailed(subject: string, storedKey: Bytes, cause: unknown): EraftError {
  const message = `cannot decode ${subject}: ${errorMessage(cause)}. Read it with as('bytes', 'bytes') to inspect it`;
  return new EraftError('ERAFT_DECODE_FAILED', message, { cause, key: copyBytes(storedKey) });
}
