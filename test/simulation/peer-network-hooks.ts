import type { Trace } from '../../ts/simulation/trace.js';
import { isRaftFrame } from '../../ts/transport/memory-network.js';
import { NEXT_BUILD } from '../support/next-build.js';
import type { Cluster } from './cluster.js';
import { decodeRaftMessages, type InvariantChecker } from './invariant-checker.js';
import type { BitFlip, CorruptingNetworkFaults } from './network-faults.js';

export interface PeerNetworkHookDeps {
  readonly networkFaults: CorruptingNetworkFaults;
  readonly trace: Trace;
  readonly checker: () => InvariantChecker;
}

/**
 * Applies network faults to the frames between nodes, and reports those frames to the invariant checker and the trace.
 */
export function installPeerNetworkHooks(
  cluster: Cluster,
  { networkFaults, trace, checker }: PeerNetworkHookDeps,
): void {
  // The hub is the in-memory network between the nodes.
  const { hub } = cluster;
  // Decides whether and when each frame is delivered.
  hub.faultModel = (from, to, frame) => networkFaults.planDelivery(from, to, frame);
  hub.onSend = (from, _, frame) => checker().onSend(cluster.node(from), frame);
  // The bit flip in the frame being delivered, if any. The transport's checksum must catch the flip, unless it is in
  // the log entries or snapshot data at the end of the frame (its *tail*). Those have their own checksums, which are
  // verified later.
  let bitFlip: BitFlip | null = null;
  // Returns a function that corrupts the frame's bytes, or null to leave them intact. `byte` is an offset, and `bit` is
  // an XOR mask.
  hub.corrupt = (from, to, frame) => {
    bitFlip = networkFaults.nextBitFlip(from, to, frame);
    if (bitFlip === null) return null;
    const { byte, bit } = bitFlip;
    return (bytes) => {
      bytes[byte] = (bytes[byte] ?? 0) ^ bit;
    };
  };
  hub.onCorruptionUndetected = (from, to) => {
    if (bitFlip?.isInSelfChecksummedTail === false)
      checker().fail(
        'FrameCorruptionDetected',
        `node ${to} accepts a frame from node ${from} although byte ${bitFlip.byte} is corrupt`,
      );
  };
  hub.onInvalidFrame = (from, to, error) => {
    // A node that was downgraded just as the feature level rose rejects the entry that raises it.
    const isTooOld = String(error).includes(NEXT_BUILD.version) && cluster.node(to).runningBuild !== NEXT_BUILD;
    if (bitFlip === null && !isTooOld)
      checker().fail('IntactFrameAccepted', `node ${to} rejects an intact frame from node ${from}: ${error}`);
  };
  hub.onDelivery = (from, to, frame) => {
    trace.recordFrame(from, to, frame);
    // The trace is the run's event log. Its `write` is null unless readable output was requested.
    if (trace.write === null || !isRaftFrame(frame)) return;
    for (const { group, message } of decodeRaftMessages(frame)) {
      trace.log(`${from} > ${to} group ${group} ${JSON.stringify(message)}`);
    }
  };
}
