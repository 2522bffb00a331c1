import { EraftError } from '../../base/errors.js';
import { readNeighbor } from '../../proto/frame.js';
import type { KvContext } from '../context.js';
import type { PendingRequest } from '../pending-request.js';

/**
 * Rejects a request whose shard has split since the sender read its shard map, and returns whether it did. The frame
 * carries the id of the shard that follows the target in key order (the neighbor), according to the sender's map. A
 * split inserts a new shard there, so this node's map then shows a different neighbor.
 *
 * SAFETY: the request is rejected without consulting the log.
 * Claim:   a request does not wait for a group that has lost its quorum when its keys have moved to a healthy group.
 * Why:     every node makes this check, when the request arrives and repeatedly while it is queued. A node that rejects
 *          the request has a newer shard map to give to the sender.
 * Limits:  passing this check does not prove that the shard owns the keys, which is checked again on execution. A
 *          rejection does not prove that an earlier attempt of the same write had no effect. So a client that retries a
 *          write with an unknown outcome omits the neighbor, which skips this check.
 * Tested:  test/scenarios/shards/stale-shard-map.test.ts
 */
export function rejectIfStaleRoute(context: KvContext, frame: Uint8Array, pending: PendingRequest): boolean {
  if (!context.multiRaft.shardMap.hasSplit(pending.group, readNeighbor(frame))) return false;
  context.reject(
    pending,
    new EraftError('ERAFT_WRONG_SHARD', `shard ${pending.group} has been split. Refresh the shard map`),
  );
  return true;
}
