// Codec for frames whose body is one JSON object or array. They carry infrequent requests and their replies.
import { Builder } from 'flatbuffers';
import { encodeFrame } from './frame.js';
import { JsonBody } from './generated/client/json-body.js';
import { JSON_BODY } from './generated/client/slots.js';
import { malformed, TableReader } from './table-reader.js';

/** Encodes a whole frame whose body is `content`. */
export function encodeJson(content: object, kind: number, group: number, requestId: number): Uint8Array {
  const builder = new Builder(512);
  const json = builder.createString(JSON.stringify(content));
  builder.finish(JsonBody.createJsonBody(builder, json));
  return encodeFrame(kind, group, requestId, /* deadlineMs */ 0, builder.asUint8Array());
}

/** @throws ERAFT_BAD_REQUEST if the body is not a JSON object or array, or is longer than `bytesMax`. */
export function decodeJson(body: Uint8Array, bytesMax: number): object {
  const content = readJson(new TableReader(body).string(JSON_BODY.json, bytesMax));
  if (typeof content === 'object' && content !== null) return content;
  throw malformed('the body is not a JSON object');
}

/** @throws ERAFT_BAD_REQUEST */
export function readJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    throw malformed('the body is not valid JSON');
  }
}
