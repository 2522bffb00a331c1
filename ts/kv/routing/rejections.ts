import { EraftError } from '../../base/errors.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import { readNeighbor } from '../../proto/frame.js';
import type { PendingRequest } from '../pending-request.js';
import type { Counters } from '../status/metrics.js';
import type { LeaderTracker } from './leader-tracker.js';

/** Sends error responses, and counts them in the metrics. */
export class Rejections {
  readonly #cluster: ClusterView;
  readonly #leaders: LeaderTracker;
  readonly #counters: Counters;

  constructor(cluster: ClusterView, leaders: LeaderTracker, counters: Counters) {
    this.#cluster = cluster;
    this.#leaders = leaders;
    this.#counters = counters;
  }

  reject(pending: PendingRequest, error: EraftError): void {
    // A lock conflict is retried, so it is not counted as a rejection.
    if (error.code !== 'ERAFT_KEY_LOCKED') this.#counters.countRejection(error.code);
    pending.fail(error);
  }

  /** Responds with ERAFT_NOT_LEADER: the request had no effect. The error names the leader if it is known. */
  rejectNotLeader(pending: PendingRequest): void {
    this.reject(pending, this.#leaders.notLeaderError(pending.group));
  }

  /** Responds with a timeout, unless the request already has a response. */
  rejectExpired(pending: PendingRequest): void {
    const code = pending.expire(this.#leaders.explainNoLeader(pending.group));
    if (code !== null) this.#counters.countRejection(code);
  }

  /**
   * Rejects a request whose shard has split since the sender read its shard map, and returns whether it did. The frame
   * carries the id of the shard that follows the target in key order (the neighbor), according to the sender's map. A
   * split inserts a new shard there, so this node's map then shows a different neighbor.
   *
   * SAFETY: the request is rejected without consulting the log.
   * Claim:   a request does not wait for a group that has lost its quorum when its keys have moved to a healthy group.
   * Why:     every node makes this check, when the request arrives and repeatedly while it is queued. A node that
   *          rejects the request has a newer shard map to give to the sender.
   * Limits:  passing this check does not prove that the shard owns the keys, which is checked again on execution. A
   *          rejection does not prove that an earlier attempt of the same write had no effect. So a client that retries
   *          a write with an unknown outcome omits the neighbor, which skips this check.
   * Tested:  test/scenarios/shards/stale-shard-map.test.ts
   */
  rejectIfStaleRoute(frame: Uint8Array, pending: PendingRequest): boolean {
    if (!this.#cluster.shardMap.hasSplit(pending.group, readNeighbor(frame))) return false;
    const message = `shard ${pending.group} has been split. Refresh the shard map`;
    this.reject(pending, new EraftError('ERAFT_WRONG_SHARD', message));
    return true;
  }
}

/** Converts an exception from a request handler into the error that is sent to the client. */
export function asEraftError(error: unknown): EraftError {
  if (EraftError.is(error)) return error;
  const message = error instanceof Error ? error.message : String(error);
  return new EraftError('ERAFT_FAILED', message, { cause: error, outcome: 'not-applied' });
}
