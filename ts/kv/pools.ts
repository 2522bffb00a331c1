import type { MemoryShares } from '../base/memory-budget.js';
import { Pool } from '../base/pool.js';
import type { NodeLimits } from '../multiraft/options.js';

/** Returns a pool of `bytes` that also holds at most `requestsMax` requests. */
export function requestPool(bytes: number, requestsMax = Number.POSITIVE_INFINITY): Pool {
  return new Pool(bytes, { itemMin: Math.floor(bytes / requestsMax) });
}

/**
 * Creates a pool for each reason for which a request can wait, named like its share of the memory budget. They are
 * separate so that one kind of waiting cannot crowd out another. All shards share them.
 */
export function createRequestPools(shares: MemoryShares, limits: NodeLimits) {
  return {
    writes: requestPool(shares.writes, limits.proposalFramesMax),
    reads: requestPool(shares.reads, limits.readFramesMax),
    parkedReads: requestPool(shares.parkedReads, limits.readFramesMax),
    lockWaits: requestPool(shares.lockWaits, limits.proposalFramesMax),
    leaderWaits: requestPool(shares.leaderWaits, limits.waitingFramesMax),
    watches: requestPool(shares.watches),
    forwardedRequests: requestPool(shares.forwardedRequests, limits.forwardFramesMax),
    forwardedWatches: requestPool(shares.forwardedWatches, Math.ceil(limits.forwardFramesMax / 2)),
  };
}

export type RequestPools = ReturnType<typeof createRequestPools>;
