// Codecs for the frames that compact the log on every node.
import { encodeFrame, FRAME, META_GROUP } from './frame.js';
import { decodeJson, encodeJson } from './json-frames.js';
import { hasFields, isListOf, isNumber, isString } from './json-validators.js';
import { malformed } from './table-reader.js';

/** One node's response to a request to compact its log. */
export interface Compaction {
  /** The node id. */
  readonly node: number;
  /** `'done'` if the node has started the compaction, or `'unreachable'` if it did not respond. */
  readonly state: 'done' | 'failed' | 'unreachable';
  /** The node's applied index in the meta group. Present if `state` is `'done'`. */
  readonly index?: number;
  /** The error message. Present if `state` is `'failed'`. */
  readonly problem?: string;
}

export function encodeCompactRequest(): Uint8Array {
  return encodeFrame(FRAME.compact, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, new Uint8Array(0));
}

export function encodeCompactReply(compactions: readonly Compaction[], group: number, requestId: number): Uint8Array {
  return encodeJson(compactions, FRAME.compactReply, group, requestId);
}

const JSON_BYTES_MAX = 1024 * 1024;
const isCompactionList = isListOf(hasFields({ node: isNumber, state: isString }));

/** @throws ERAFT_BAD_REQUEST */
export function decodeCompactReply(body: Uint8Array): readonly Compaction[] {
  const compactions = decodeJson(body, JSON_BYTES_MAX);
  if (!isCompactionList(compactions)) throw malformed('the compaction reply lacks required fields');
  return compactions as Compaction[];
}
