import type { Clock } from '../base/clock.js';
import type { ClusterView } from '../multiraft/cluster-view.js';
import type { KvService } from './service.js';

const POLL_MS = 5;
/**
 * The longest wait, in election timeouts: one for a leadership transfer to finish or abort, and one for the new leader
 * to respond to the requests that were queued meanwhile.
 */
const ELECTION_TIMEOUTS_MAX = 2;

/**
 * Prepares a node to stop. Transfers its leaderships, and waits until the new leaders have responded to the requests
 * that arrived during the transfer.
 *
 * Takes a few round trips, and at most two election timeouts. Returns immediately if no leadership
 * can be transferred.
 *
 * @returns True if at least one transfer was started, and this node stepped down in all of those groups.
 */
export function prepareShutdown(cluster: ClusterView, service: KvService, clock: Clock): Promise<boolean> {
  const leading = cluster.replicas.filter((replica) => replica.role === 'leader');
  // `transferLeadership` chooses a follower, and returns whether it started a transfer.
  const transferring = cluster.failure === null ? leading.filter((replica) => replica.transferLeadership()) : [];
  if (transferring.length === 0) return Promise.resolve(false);
  const deadline = clock.now() + ELECTION_TIMEOUTS_MAX * cluster.electionTimeoutMs;
  // `transferee` is 0 once a transfer has ended, and `leader` is 0 while the new leader is unknown.
  const isBusy = (): boolean => {
    if (transferring.some(({ transferee }) => transferee !== 0)) return true;
    const steppedDown = transferring.filter(({ role }) => role !== 'leader'); // the other transfers were aborted
    const { framesWaitingForLeader, forwardsPending, proposalsInFlight, txnStepsInFlight } = service.gauges;
    const inFlight = framesWaitingForLeader + forwardsPending + proposalsInFlight + txnStepsInFlight;
    return steppedDown.some(({ leader }) => leader === 0) || (steppedDown.length > 0 && inFlight > 0);
  };
  return new Promise((resolve) => {
    const poll = (): void => {
      if (cluster.failure !== null || clock.now() >= deadline || !isBusy())
        resolve(transferring.every(({ role }) => role !== 'leader'));
      else clock.after(POLL_MS, poll);
    };
    // Wake the replicas, so that they send the messages of the transfers.
    for (const replica of cluster.replicas) replica.schedule();
    poll();
  });
}
