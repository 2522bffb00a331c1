// Sample values and decoder wrappers that several targets share.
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
 * Returns a wrapper for decoders whose encoder prepends a header of `headerBytes` bytes. The samples are the encoded
 * `values` without that header.
 */
export function afterHeader(headerBytes: number) {
  return <T>(decode: (body: Uint8Array) => T, frameOf: (value: T) => Uint8Array, ...values: NoInfer<T>[]): Decoder => {
    const encode = (value: T): Uint8Array => frameOf(value).subarray(headerBytes);
    return decoder({ samples: values.map(encode), decode, encode });
  };
}

/** Builds a fuzzable decoder for the body of a client frame from `decode`, its encoder and sample values. */
export const clientFrameDecoder = afterHeader(FRAME_HEADER_BYTES);

/** The bytes of a FlatBuffers table up to the start of its only string. */
const TABLE_PREFIX = (() => {
  const builder = new Builder(32);
  builder.finish(JsonBody.createJsonBody(builder, builder.createString('')));
  return builder.asUint8Array().subarray(0, -4);
})();

/**
 * Wraps a decoder whose body is a FlatBuffers table with one JSON string. Only the JSON is fuzzed, and the table around
 * it is always valid.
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
