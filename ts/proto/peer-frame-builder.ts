import type { Builder } from 'flatbuffers';
import { PEER_PREFIX_BYTES, sealPeerFrame } from './peer-frames.js';

/**
 * Finishes `builder` with the table `root`, and returns a peer frame that has this table as its head. `tailBytes` is
 * the size of the bulk data that the caller sends after it. peer-frames.ts describes the layout.
 */
export function finishPeerFrame(builder: Builder, root: number, kind: number, tailBytes = 0): Uint8Array {
  builder.finish(root);
  const head = builder.asUint8Array();
  const frame = new Uint8Array(PEER_PREFIX_BYTES + head.length);
  frame.set(head, PEER_PREFIX_BYTES);
  return sealPeerFrame(frame, kind, tailBytes);
}
