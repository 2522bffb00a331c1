import type { Trace } from '../../ts/simulation/trace.js';
import type { Damage, Weather } from '../../ts/simulation/weather.js';
import { isRaftFrame } from '../../ts/transport/memory-network.js';
import type { Cluster } from './cluster.js';
import { messagesOf, type Watch } from './watch.js';

export interface Listeners {
  readonly weather: Weather;
  readonly trace: Trace;
  readonly watch: () => Watch;
}

/** Puts what replicas send each other into the weather's hands, and tells of it. */
export function overhear(cluster: Cluster, { weather, trace, watch }: Listeners): void {
  const { hub } = cluster;
  hub.weather = (from, to, frame) => weather.fate(from, to, frame);
  hub.onSend = (from, _, frame) => watch().sent(cluster.process(from), frame);
  let damage: Damage | null = null; // of the frame that arrives now
  hub.damage = (from, to, frame) => {
    damage = weather.damage(from, to, frame);
    if (damage === null) return null;
    const { byte, bit } = damage;
    return (wire) => {
      wire[byte] = (wire[byte] ?? 0) ^ bit;
    };
  };
  hub.onOverlooked = (from, to) => {
    if (damage?.ownChecksum === false)
      watch().fail('DamageNoticed', `${to} takes a frame of ${from} of which byte ${damage.byte} has changed`);
  };
  hub.onGarbage = (from, to, error) => {
    if (damage === null) watch().fail('NoGarbage', `${to} refuses a frame of ${from}: ${error}`);
  };
  hub.onDelivery = (from, to, frame) => {
    trace.bytes(from, to, frame);
    if (trace.write === null || !isRaftFrame(frame)) return;
    for (const { group, message } of messagesOf(frame)) {
      trace.line(`${from} > ${to} group ${group} ${JSON.stringify(message)}`);
    }
  };
}
