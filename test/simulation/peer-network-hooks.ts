import type { BitFlip, NetworkFaults } from '../../ts/simulation/network-faults.js';
import type { Trace } from '../../ts/simulation/trace.js';
import { isRaftFrame } from '../../ts/transport/memory-network.js';
import type { Cluster } from './cluster.js';
import { decodeRaftMessages, type InvariantChecker } from './invariant-checker.js';

export interface PeerNetworkHookDeps {
  readonly networkFaults: NetworkFaults;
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
  const { hub } = cluster;
  hub.faultModel = (from, to, frame) => networkFaults.planDelivery(from, to, frame);
  hub.onSend = (from, _, frame) => checker().onSend(cluster.node(from), frame);
  // The bit flip in the frame being delivered, if any. The transport's checksum must catch it, unless it lies in the
  // frame's tail of log entries or snapshot data, which has its own checksums.
  let bitFlip: BitFlip | null = null;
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
    if (bitFlip === null)
      checker().fail('IntactFrameAccepted', `node ${to} rejects an intact frame from node ${from}: ${error}`);
  };
  hub.onDelivery = (from, to, frame) => {
    trace.recordFrame(from, to, frame);
    if (trace.write === null || !isRaftFrame(frame)) return;
    for (const { group, message } of decodeRaftMessages(frame)) {
      trace.log(`${from} > ${to} group ${group} ${JSON.stringify(message)}`);
    }
  };
}
