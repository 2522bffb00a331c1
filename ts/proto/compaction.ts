// Codecs for the frames that compact the log on every node.
import { encodeFrame, FRAME, META_GROUP } from './frame.js';
import { decodeJson, encodeJson } from './json-frames.js';
import { isListOf, isNonNegativeInteger, isString, isTaggedUnion } from './json-validators.js';
import { malformed } from './table-reader.js';

/** One node's response to a request to compact its log. */
export type Compaction = {
  /** The node id. */
  readonly node: number;
} & (
  | {
      /** The node has started the compaction, which continues in the background. */
      readonly state: 'started';
      /** The node's applied index in the meta group. */
      readonly index: number;
    }
  | {
      /** The node could not start the compaction. */
      readonly state: 'failed';
      /** The error message. */
      readonly problem: string;
    }
  | {
      /** The node did not respond. */
      readonly state: 'unreachable';
    }
);

export function encodeCompactRequest(): Uint8Array {
  return encodeFrame(FRAME.compact, META_GROUP, /* requestId */ 0, /* deadlineMs */ 0, new Uint8Array(0));
}

export function encodeCompactReply(compactions: readonly Compaction[], group: number, requestId: number): Uint8Array {
  return encodeJson(compactions, FRAME.compactReply, group, requestId);
}

const JSON_BYTES_MAX = 1024 * 1024;
const isCompactionList = isListOf(
  isTaggedUnion('state', {
    started: { node: isNonNegativeInteger, index: isNonNegativeInteger },
    failed: { node: isNonNegativeInteger, problem: isString },
    unreachable: { node: isNonNegativeInteger },
  }),
);

/** @throws ERAFT_BAD_REQUEST */
export function decodeCompactReply(body: Uint8Array): readonly Compaction[] {
  const compactions = decodeJson(body, JSON_BYTES_MAX);
  if (!isCompactionList(compactions)) throw malformed('invalid compaction reply');
  return compactions as Compaction[];
}
