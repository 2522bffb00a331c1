// Sample values and helpers that several fuzz targets share. A `Decoder` is what the fuzzer tests: a `decode` function
// with valid sample inputs to mutate.
import { Builder } from 'flatbuffers';
import { FRAME_HEADER_BYTES } from '../../../ts/proto/frame.js';
import { JsonBody } from '../../../ts/proto/generated/client/json-body.js';
import { type Decoder, decoder } from '../decoder.js';

/** 32 hex digits, the format of a cluster id. */
export const HEX_ID = '0123456789abcdef'.repeat(2);
/** 16 hex digits, the format of a data directory's id. */
export const DIRECTORY_ID = HEX_ID.slice(16);
export const [KEY_A, KEY_M, KEY_Z] = [Buffer.from('a'), Buffer.from('m'), Buffer.from('z')];
export const EMPTY = Buffer.alloc(0);

export const textOf = (input: Buffer): string => input.toString('latin1');
export const jsonOf = (value: unknown): string => textOf(Buffer.from(JSON.stringify(value)));

/**
 * Returns a function that builds a `Decoder` for the body of a frame. `decode` takes only the body, whereas `frameOf`
 * encodes a whole frame, so the first `headerBytes` bytes are cut from its output. The encoded `values` become the
 * samples.
 */
export function afterHeader(headerBytes: number) {
  return <T>(decode: (body: Uint8Array) => T, frameOf: (value: T) => Uint8Array, ...values: NoInfer<T>[]): Decoder => {
    const encode = (value: T): Uint8Array => frameOf(value).subarray(headerBytes);
    return decoder({ samples: values.map(encode), decode, encode });
  };
}

/** Builds a `Decoder` for the body of a frame of the client protocol. See `afterHeader` for the parameters. */
export const clientFrameDecoder = afterHeader(FRAME_HEADER_BYTES);

/** The bytes of a FlatBuffers table up to the contents of its only string. They end with the string's 4-byte length. */
const TABLE_PREFIX = (() => {
  const builder = new Builder(32);
  builder.finish(JsonBody.createJsonBody(builder, builder.createString('')));
  // Drop the empty string's terminator and padding.
  return builder.asUint8Array().subarray(0, -4);
})();

/**
 * Builds a `Decoder` from a `decode` function that takes a FlatBuffers table with one JSON string. Only the JSON is
 * fuzzed, and the table around it is always valid.
 */
export function jsonInTable<T>(decode: (body: Uint8Array) => T, ...values: NoInfer<T>[]): Decoder<T> {
  return {
    samples: values.map(jsonOf),
    decode(json) {
      const body = Buffer.concat([TABLE_PREFIX, json]);
      body.writeUInt32LE(json.length, TABLE_PREFIX.length - 4);
      return decode(body);
    },
  };
}
