// Codec for frames whose body is one JSON object. They carry infrequent requests that have many variants.
import { Builder } from 'flatbuffers';
import { encodeFrame } from './frame.js';
import { JsonBody } from './generated/client/json-body.js';
import { malformed, TableReader } from './table-reader.js';

/** Encodes a whole frame whose body is `content`. */
export function encodeJson(content: object, kind: number, group: number, request: number): Uint8Array {
  const builder = new Builder(512);
  const json = builder.createString(JSON.stringify(content));
  JsonBody.startJsonBody(builder);
  JsonBody.addJson(builder, json);
  builder.finish(JsonBody.endJsonBody(builder));
  return encodeFrame(kind, group, request, /* deadlineMs */ 0, builder.asUint8Array());
}

/** @throws ERAFT_BAD_REQUEST if the body is not a JSON object, or is longer than `bytesMax`. */
export function decodeJson(body: Uint8Array, bytesMax: number): object {
  const json = new TableReader(body).string(0, bytesMax);
  try {
    const content: unknown = JSON.parse(json);
    if (typeof content === 'object' && content !== null) return content;
  } catch {
    // Fall through to the error below.
  }
  throw malformed('the body is not a JSON object');
}
