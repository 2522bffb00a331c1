import type { Clock } from '../base/clock.js';
import type { Host } from '../host/host.js';
import { timeFrame } from './expiry.js';
import type { Pending } from './pending.js';
import type { KvService } from './service.js';

const LOOK_MS = 5;
/** One to hand over, or to give it up; one for whatever waited meanwhile to be answered by the next leader. */
const PATIENCE_ELECTIONS = 2;

/**
 * Before a replica stops: another one leads, if this one does, and whoever asked this one meanwhile has the next leader's answer. The time that
 * keys have lived is written first, or it would be given back to them.
 *
 * Costs some round trips, and two election timeouts at most. At once when it does not lead, or when nobody could.
 *
 * @returns whether it has led, and leads no more
 */
export function leave(host: Host<Pending>, service: KvService, clock: Clock): Promise<boolean> {
  const untold = new Set(host.failure === null ? service.timedGroups : []);
  for (const group of untold) service.handle(timeFrame(group), { alive: true, reply: () => untold.delete(group) });
  const led = host.groups.map(({ node }) => node).filter((node) => node.role === 'leader');
  const leaving = host.failure === null ? led.filter((node) => node.handOver()) : [];
  if (leaving.length === 0 && untold.size === 0) return Promise.resolve(false);
  const until = clock.now() + PATIENCE_ELECTIONS * host.electionTimeoutMs;
  const isBusy = (): boolean => {
    if (untold.size > 0 || leaving.some(({ successor }) => successor !== 0)) return true;
    const gone = leaving.filter(({ role }) => role !== 'leader'); // nobody has taken over the others
    const { framesWaitingForLeader, forwardsPending, proposalsInFlight, loanStepsInFlight } = service.gauges;
    const asked = framesWaitingForLeader + forwardsPending + proposalsInFlight + loanStepsInFlight;
    return gone.some(({ leader }) => leader === 0) || (gone.length > 0 && asked > 0);
  };
  return new Promise((resolve) => {
    const look = (): void => {
      if (host.failure !== null || clock.now() >= until || !isBusy())
        resolve(leaving.length > 0 && leaving.every(({ role }) => role !== 'leader'));
      else clock.after(LOOK_MS, look);
    };
    for (const group of host.groups) group.wake();
    look();
  });
}
