import type { Trace } from '../../ts/simulation/trace.js';
import type { BitFlip, NetworkFaults } from '../../ts/simulation/weather.js';
import { isRaftFrame } from '../../ts/transport/memory-network.js';
import type { Cluster } from './cluster.js';
import { messagesOf, type Watch } from './watch.js';

export interface Listeners {
  readonly weather: NetworkFaults;
  readonly trace: Trace;
  readonly watch: () => Watch;
}

/**
 * Applies network faults to the frames between nodes, and reports those frames to the invariant checker and the trace.
 */
export function overhear(cluster: Cluster, { weather, trace, watch }: Listeners): void {
  const { hub } = cluster;
  hub.faultModel = (from, to, frame) => weather.planDelivery(from, to, frame);
  hub.onSend = (from, _, frame) => watch().sent(cluster.process(from), frame);
  let damage: BitFlip | null = null; // the corruption of the frame being delivered
  hub.corrupt = (from, to, frame) => {
    damage = weather.nextBitFlip(from, to, frame);
    if (damage === null) return null;
    const { byte, bit } = damage;
    return (wire) => {
      wire[byte] = (wire[byte] ?? 0) ^ bit;
    };
  };
  hub.onCorruptionUndetected = (from, to) => {
    if (damage?.isInSelfChecksummedTail === false)
      watch().fail('DamageNoticed', `node ${to} accepts a frame from node ${from} although byte ${damage.byte} is corrupt`);
  };
  hub.onInvalidFrame = (from, to, error) => {
    if (damage === null) watch().fail('NoGarbage', `node ${to} rejects an intact frame from node ${from}: ${error}`);
  };
  hub.onDelivery = (from, to, frame) => {
    trace.bytes(from, to, frame);
    if (trace.write === null || !isRaftFrame(frame)) return;
    for (const { group, message } of messagesOf(frame)) {
      trace.log(`${from} > ${to} group ${group} ${JSON.stringify(message)}`);
    }
  };
}
