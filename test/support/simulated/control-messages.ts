import { type ControlMessage, encodeControlMessages } from '../../../ts/proto/control-messages.js';
import { PEER_FRAME, PEER_PREFIX_BYTES } from '../../../ts/proto/peer-frames.js';
import type { Simulation } from './simulation.js';

/** Passes a control message to node `to`, as if node `from` had sent it. Throws if the node rejects it. */
export function deliverControlMessage(sim: Simulation, from: number, to: number, message: ControlMessage): void {
  for (const frame of encodeControlMessages([message])) {
    const head = frame.subarray(PEER_PREFIX_BYTES);
    sim.node(to).peerEvents?.onFrame(from, PEER_FRAME.controlMessages, head, new Uint8Array(0));
  }
}
