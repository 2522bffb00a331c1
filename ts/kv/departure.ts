import type { Clock } from '../base/clock.js';
import type { MultiRaft } from '../host/host.js';
import { timeFrame } from './expiry.js';
import type { Pending } from './pending.js';
import type { KvService } from './service.js';

const LOOK_MS = 5;
/**
 * One election timeout for the transfer to finish or abort, and one for the new leader to respond to the requests that
 * were queued.
 */
const PATIENCE_ELECTIONS = 2;

/**
 * Prepares a node to stop. Transfers its leaderships, and waits until the new leaders have responded to the requests
 * that arrived during the transfer. Log time is written first, because otherwise keys would regain the TTL that elapsed
 * since the last entry.
 *
 * Takes a few round trips, and at most two election timeouts. Returns immediately if there is nothing to write and no
 * leadership can be transferred.
 *
 * @returns True if at least one transfer was started, and this node stepped down in all of those groups.
 */
export function leave(host: MultiRaft<Pending>, service: KvService, clock: Clock): Promise<boolean> {
  const untold = new Set(host.failure === null ? service.timedGroups : []);
  for (const group of untold) service.handle(timeFrame(group), { alive: true, reply: () => untold.delete(group) });
  const led = host.groups.map(({ raft }) => raft).filter((node) => node.role === 'leader');
  const leaving = host.failure === null ? led.filter((node) => node.handOver()) : [];
  if (leaving.length === 0 && untold.size === 0) return Promise.resolve(false);
  const until = clock.now() + PATIENCE_ELECTIONS * host.electionTimeoutMs;
  const isBusy = (): boolean => {
    if (untold.size > 0 || leaving.some(({ successor }) => successor !== 0)) return true;
    const gone = leaving.filter(({ role }) => role !== 'leader'); // the other transfers were aborted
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
    for (const group of host.groups) group.schedule();
    look();
  });
}
