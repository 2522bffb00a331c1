import { EraftError } from '../../base/errors.js';
import { readNeighbor } from '../../proto/frame.js';
import type { KvContext } from '../context.js';
import type { PendingRequest } from '../pending-request.js';

// SAFETY: a request is rejected without consulting the log if its shard has split since the sender read the shard map.
// Claim:   a request does not wait for a group that has lost its quorum when its keys have moved to a healthy group.
// Why:     every node makes this check, when the request arrives and repeatedly while it is queued. A node that rejects
//          the request has a newer shard map to give to the sender.
// Limits: this does not decide which shard owns a key. The log does that for requests that pass this check. The
// rejection applies only to this copy of the request, so a write that may already have been applied omits the neighbour
// shard id that this check compares.
// Tested:  test/scenarios/shards/stale-shard-map.test.ts
/** Rejects a request that was routed with an outdated shard map. Returns false if the route matches this node's map. */
export function rejectIfStaleRoute(context: KvContext, frame: Uint8Array, pending: PendingRequest): boolean {
  if (!context.multiRaft.shardMap.hasSplit(pending.group, readNeighbor(frame))) return false;
  context.reject(
    pending,
    new EraftError('ERAFT_NOT_HERE', `shard ${pending.group} has been split. Refresh the shard map`),
  );
  return true;
}
