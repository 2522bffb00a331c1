// The built-in codecs, which convert an application's keys and values to bytes and back.
import { types } from 'node:util';
import type { TupleItem } from 'fdb-tuple';
import { assertBytes, type OwnedBytes, typeName } from '../base/bytes.js';
import * as cbor from './cbor-library.js';
import type { Codec, Encoding, EncodingName, Schema, Tuple } from './key-value.js';
import { keepStrippedFields, STRING_OR_NUMBER } from './stripped-fields.js';
import { pack, unpack } from './tuple-layer.js';

const STRICT_UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const BYTES_CODEC: Codec<OwnedBytes> = { encode: (bytes) => bytes, decode: (bytes) => bytes };

export const UTF8_CODEC: Codec<string> = {
  encode(text) {
    if (typeof text !== 'string') throw new TypeError(`expected a string, not ${typeName(text)}`);
    return text;
  },
  decode: (bytes) => STRICT_UTF8.decode(bytes),
};

/** A codec that does not preserve order. `EntryCodec` refuses it for keys, and names `unorderedFormat` in the error. */
type ValueOnlyCodec = Codec<unknown> & { readonly unorderedFormat: string };

// JSON.

export const JSON_CODEC: ValueOnlyCodec = {
  unorderedFormat: 'JSON',
  encode: (value) => stringify(value, /* allowsToJson */ false),
  decode: (bytes) => parseExactly(STRICT_UTF8.decode(bytes)),
};

/** Like `JSON.parse`, but throws where it would round an integer, such as a 64-bit id that another language wrote. */
function parseExactly(text: string): unknown {
  const value = JSON.parse(text);
  // Every integer of up to 15 digits is exact.
  if (!/(?:^|[\s,:[])-?\d{16}/.test(text)) return value;
  for (const [token] of text.matchAll(STRING_OR_NUMBER)) {
    if (/^-?\d{16,}$/.test(token) && String(Number(token)) !== token)
      throw new RangeError('the JSON has an integer that a JavaScript number cannot preserve; store it as a string');
  }
  return value;
}

/** Like `JSON.stringify`, but throws a TypeError where that function would silently change or drop data. */
function stringify(value: unknown, allowsToJson: boolean): string {
  const text = stringifyUnlessBigInt(value); // This call rejects cycles, so the search below ends.
  const problem = findUnsupported(value, (part) => isJsonScalar(part) || (allowsToJson && hasToJson(part)));
  if (problem === undefined) return text ?? JSON.stringify(value);
  const advice = isCborScalar(problem.part) ? 'convert it first, or use codecs.cbor()' : 'convert it first';
  throw new TypeError(`${describePart(problem)}, which JSON cannot preserve; ${advice}`);
}

/** Returns undefined for a value with a `bigint`, so that the caller can say where it is. */
function stringifyUnlessBigInt(value: unknown): string | undefined {
  try {
    return JSON.stringify(value);
  } catch (error) {
    if (/BigInt/.test(String(error))) return undefined;
    throw error;
  }
}

function isJsonScalar(value: unknown): boolean {
  return value === null || typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value);
}

function hasToJson(value: unknown): boolean {
  return typeof (value as { toJSON?: unknown } | undefined)?.toJSON === 'function';
}

interface UnsupportedPart {
  readonly path: string;
  readonly part: unknown;
}

/** Returns the first part of `value` that is neither a scalar, an array nor a plain object. */
function findUnsupported(value: unknown, isScalar: (part: unknown) => boolean): UnsupportedPart | undefined {
  if (isScalar(value)) return undefined;
  const isArray = Array.isArray(value);
  if (hasToJson(value) || !(isArray || isPlainObject(value))) return { path: '', part: value };
  for (const name of isArray ? value.keys() : Object.keys(value as object)) {
    const member = (value as Record<string | number, unknown>)[name];
    // An undefined property is omitted, and is therefore read as undefined again.
    const problem = member === undefined && !isArray ? undefined : findUnsupported(member, isScalar);
    if (problem !== undefined) return { ...problem, path: `.${name}${problem.path}` };
  }
  return undefined;
}

function describePart({ path, part }: UnsupportedPart): string {
  return typeof part === 'number' ? `$${path} is ${part}` : `$${path} has the type ${typeName(part)}`;
}

/** Also accepts the plain objects of another realm, such as a test runner's. */
function isPlainObject(value: unknown): boolean {
  if (typeof value !== 'object') return false;
  // Query string parsers return objects whose prototypes have no constructor.
  return (Object.getPrototypeOf(value)?.constructor?.name ?? 'Object') === 'Object';
}

/** Returns the output of `schema` for a parsed JSON value, or throws if the schema rejects the value. */
function applySchema<T>(schema: Schema<T>, value: unknown): T {
  const result = '~standard' in schema ? schema['~standard'].validate(value) : schema(value);
  if (types.isPromise(result)) {
    result.catch(() => undefined);
    throw new TypeError('the schema must be synchronous');
  }
  if ('~standard' in schema) {
    const { value: output, issues } = result as { value: T; issues?: readonly SchemaIssue[] };
    if (issues) throw new TypeError(issues.map(formatIssue).join('; '));
    return output;
  }
  if (result === undefined || (typeof result === 'boolean' && typeof value !== 'boolean'))
    throw new TypeError(`the schema function must return the value or throw, but it returned ${result}`);
  return result as T;
}

interface SchemaIssue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[];
}

function formatIssue({ message, path = [] }: SchemaIssue): string {
  return `${['$', ...path.map((part) => String(typeof part === 'object' ? part.key : part))].join('.')}: ${message}`;
}

// CBOR.

const CBOR_ENCODING = {
  ...cbor.rfc8949EncodeOptions,
  ignoreUndefinedProperties: true,
  typeEncoders: {
    bigint: cbor.structBigIntEncoder,
    Date: cbor.dateEncoder,
    string(text: string): null {
      if (/\p{Surrogate}/u.test(text))
        throw new TypeError('a string has an unpaired surrogate, which UTF-8 cannot preserve');
      return null; // The library encodes it.
    },
  },
};

const CBOR_DECODING = {
  rejectDuplicateMapKeys: true,
  rejectInvalidUtf8: true,
  // RFC 8949, section 3.4: tag 1 is a time in seconds, and tags 2 and 3 are positive and negative big integers.
  tags: { 1: decodeCborDate, 2: cbor.bigIntDecoder, 3: cbor.bigNegIntDecoder },
};

const CBOR_CODEC: ValueOnlyCodec = {
  unorderedFormat: 'CBOR',
  encode(value) {
    const bytes = cbor.encode(value, CBOR_ENCODING); // This call rejects cycles, so the search below ends.
    const problem = findUnsupported(value, isCborScalar);
    if (problem === undefined) return bytes;
    throw new TypeError(`${describePart(problem)}, which this codec cannot preserve; convert it first`);
  },
  decode: (bytes) => cbor.decode(bytes, CBOR_DECODING),
};

function isCborScalar(value: unknown): boolean {
  if (isJsonScalar(value) || typeof value === 'number' || typeof value === 'bigint') return true;
  return types.isDate(value) || types.isUint8Array(value);
}

/** The library's own decoder truncates, which makes some dates a millisecond earlier. */
function decodeCborDate(readContent: () => unknown): Date {
  const seconds = readContent();
  if (typeof seconds !== 'number') throw new TypeError('a date is not a number of seconds');
  return new Date(Math.trunc(seconds) * 1_000 + Math.round((seconds % 1) * 1_000));
}

// Tuples.

const TUPLE_CODEC: Codec<Tuple> = {
  encode: packTuple,
  decode(bytes) {
    const tuple = unpack(Buffer.from(bytes), /* noCanonicalize */ true).map(fromTupleItem);
    // The library accepts truncated input. Such a tuple would address another key than the one that was read.
    if (!packTuple(tuple).equals(bytes)) throw new TypeError('the bytes are not a complete tuple');
    return tuple;
  },
  // No element starts with 0xff, so this bound is above all tuples that extend the prefix. It excludes a tuple in which
  // the prefix's last string continues with a zero byte, because that byte is escaped as 0x00 0xff.
  prefixEnd: (prefix) => Buffer.concat([packTuple(prefix), Buffer.of(0xff)]),
};

function packTuple(tuple: Tuple): Buffer {
  if (!Array.isArray(tuple)) throw new TypeError(`expected an array, not ${typeName(tuple)}`);
  return pack(Array.from(tuple, toTupleItem));
}

function toTupleItem(element: unknown, index: number): TupleItem {
  if (element === null || typeof element === 'boolean' || typeof element === 'bigint') return element;
  // The format sorts all integers before all doubles, so every number is stored as a double. Adding 0 normalizes -0.
  if (typeof element === 'number' && !Number.isNaN(element)) return { type: 'double', value: element + 0 };
  if (types.isUint8Array(element)) return Buffer.from(element);
  if (typeof element === 'string') {
    assertBytes(element, `element ${index}`);
    return element;
  }
  const actual = typeof element === 'number' ? element : typeName(element);
  throw new TypeError(`element ${index} must be a string, number, bigint, boolean, null or Uint8Array, not ${actual}`);
}

function fromTupleItem(item: TupleItem): Tuple[number] {
  if (typeof item === 'number') return BigInt(item);
  if (typeof item !== 'object' || item === null) return item;
  if (Buffer.isBuffer(item)) return new Uint8Array(item);
  if ('type' in item && item.type === 'double') return item.value;
  throw new TypeError('the tuple has an element of an unsupported type');
}

/**
 * Codecs with a type parameter, for {@link KeyValue.as}.
 *
 * @example
 * const prices = client.as(codecs.tuple<[shop: string, item: number]>(), codecs.json<{ cents: number }>());
 * await prices.put(['berlin', 7], { cents: 450 });
 */
export const codecs = {
  /**
   * Stores values as JSON text. A write rejects with a `TypeError` if JSON would change the value, as it does for
   * `NaN` or an instance of a class, such as `Map`, or `Date` without a schema.
   *
   * @param schema - Validates the parsed JSON on every read, and before every write. A write stores the schema's
   *   output, without the fields that the schema removes; {@link Transaction.put} describes an exception. With a
   *   schema, objects that have a `toJSON` method are accepted, because the schema can convert them back. Without a
   *   schema, `T` is checked only by the compiler.
   */
  json<T = unknown>(schema?: Schema<T>): Codec<T> {
    if (schema === undefined) return JSON_CODEC as Codec<T>;
    if (typeof schema !== 'function' && typeof schema?.['~standard']?.validate !== 'function')
      throw new TypeError('schema must be a function or a Standard Schema, such as one of Zod or Valibot');
    const normalize = (text: string) => stringify(applySchema(schema, JSON.parse(text)), /* allowsToJson */ true);
    const codec: Codec<T> = {
      ...JSON_CODEC,
      encode(value) {
        const text = stringify(value, /* allowsToJson */ true);
        const normalized = normalize(text);
        // Reads apply the schema again, so it must leave its own output unchanged.
        let cause: unknown;
        try {
          if (normalized === text || normalized === normalize(normalized)) return normalized;
        } catch (error) {
          cause = error;
        }
        throw new TypeError('the schema rejects or changes its own output; write a codec to convert values', { cause });
      },
      decode: (bytes) => applySchema(schema, JSON_CODEC.decode(bytes)),
    };
    // Not enumerable, because a codec that spreads this one, for example to compress it, may not store JSON text.
    return Object.defineProperty(codec, 'keepStrippedFields', {
      value: (stored: Uint8Array, next: string) => keepStrippedFields(STRICT_UTF8.decode(stored), next, normalize),
    });
  },

  /**
   * Stores what JSON can, and also any number, `Date`, `bigint` and `Uint8Array`. A write of anything else, such as a
   * `Map`, rejects with a `TypeError`. `T` is checked only by the compiler.
   *
   * The format is CBOR with the deterministic encoding of
   * [RFC 8949](https://www.rfc-editor.org/rfc/rfc8949#section-4.2.1), so equal values have equal bytes. Safe integers
   * are integers, and other numbers are floats. A `bigint` always has tag 2 or 3, and a `Date` is a float with tag 1.
   * Undefined properties are omitted, the order of properties is lost, and -0 becomes 0.
   */
  cbor<T = unknown>(): Codec<T> {
    return CBOR_CODEC as Codec<T>;
  },

  /**
   * Stores a {@link Tuple} so that keys sort element by element, and numbers by their value. A `prefix` matches whole
   * elements. The format is that of
   * [FoundationDB's tuple layer](https://github.com/apple/foundationdb/blob/main/design/tuple.md), with a `number` as a
   * double and a `bigint` as an integer.
   */
  tuple<T extends Tuple = Tuple>(): Codec<T> {
    return TUPLE_CODEC as Codec<T>;
  },
};

const CODECS_BY_NAME: { readonly [Name in EncodingName]: Codec<Encoding[Name]> } = {
  bytes: BYTES_CODEC,
  utf8: UTF8_CODEC,
  json: JSON_CODEC,
  tuple: TUPLE_CODEC,
};

/** Returns the codec that an argument of `KeyValue.as` selects. @throws TypeError */
export function resolveCodec(choice: EncodingName | Codec<unknown>): Codec<unknown> {
  const codec = typeof choice === 'string' ? CODECS_BY_NAME[choice] : choice;
  // A Zod schema has methods named encode and decode, which do not convert to bytes.
  if ('~standard' in Object(codec)) throw new TypeError('a schema is not an encoding; pass codecs.json(schema)');
  if (typeof codec?.encode === 'function' && typeof codec.decode === 'function') return codec;
  const actual = typeof choice === 'string' ? `'${choice}'` : typeName(choice);
  throw new TypeError(
    `an encoding must be 'utf8', 'bytes', 'json', 'tuple' or an object with encode and decode methods, not ${actual}`,
  );
}
