// Builds the components of one shard, and connects them to the components that all shards share (components.ts).
import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import type { CostBudgets } from '../proto/cost-budgets.js';
import { FRAME, readRequestId } from '../proto/frame.js';
import type { KvComponents } from './components.js';
import { KeyExpiry } from './expiry.js';
import type { GrowthLimiter } from './growth.js';
import { BlockedRequests } from './locks/blocked-requests.js';
import { LockQueue } from './locks/lock-queue.js';
import type { PendingRequest } from './pending-request.js';
import { LeasedReads } from './reads/leased-reads.js';
import { ReadQueue } from './reads/read-queue.js';
import type { QueuedPlainRead } from './reads/read-round.js';
import { RevisionWaits } from './reads/revision-waits.js';
import { LocalShard } from './shard.js';
import { LoadMeter } from './split/load-meter.js';
import { StepSender } from './txn/steps.js';
import { Transactions } from './txn/transactions.js';
import { ChangeFeed } from './watch/change-feed.js';
import { LeaderWritePipeline } from './write-pipeline.js';

export function createShard(
  components: KvComponents,
  replica: ReplicaHandle,
  growth: GrowthLimiter,
  costBudgets: () => CostBudgets,
): LocalShard {
  const { router, client, leaders, dispatcher, readRoutes, results, readExecutor, controlTurnTask } = components;
  const { common, pools, txnStepPool } = components;
  const { cluster, tags, stateMachine, clock, wallClocks, random } = common;
  const { writes: proposalPool, lockWaits: lockWaitPool, watches } = pools;
  const { storage, counters, bufferPool } = components.deps;
  const { logger } = components.settings;
  const meter = new LoadMeter(random);
  const writes = new LeaderWritePipeline(
    { log: storage.log, clock, logger, counters, costBudgets, proposalPool, txnStepPool, growth, router },
    replica,
    meter,
  );
  const lockQueue = new LockQueue(replica.groupId, () => wallClocks.now().earliest);
  const blockedRequests = new BlockedRequests(replica, lockQueue, lockWaitPool, clock, router);
  const transactions = new Transactions({
    replica,
    writes,
    stateMachine,
    steps: new StepSender(client, cluster),
    lockWaitPool,
    clock,
    random,
    lockQueue,
    blockedRequests,
    router,
  });
  const expiry = new KeyExpiry({ tags, stateMachine, clock, counters, client }, replica);
  const toRequest = ({ frame, requester, group, deadline, mustNotForward }: QueuedPlainRead): PendingRequest => {
    const pending = router.createRequest(requester, FRAME.read, group, readRequestId(frame), deadline);
    pending.mustNotForward = mustNotForward;
    if (transactions.isActive) blockedRequests.enableRetryIfBlocked(frame, pending);
    return pending;
  };
  const reads = createReadQueue(components, replica, expiry, meter, toRequest);
  const createChangeFeed = () => new ChangeFeed({ ...common, bufferPool, client }, replica, readExecutor, watches);
  const leaderHints = leaders.track(replica);
  return new LocalShard(
    {
      writes,
      reads,
      transactions,
      blockedRequests,
      leaderHints,
      meter,
      expiry,
      controlTurnTask,
      dispatcher,
      results,
      createChangeFeed,
      readRoutes,
    },
    replica,
  );
}

function createReadQueue(
  { deps, pools, router, client, readExecutor, localShards }: KvComponents,
  replica: ReplicaHandle,
  expiry: KeyExpiry,
  meter: LoadMeter,
  toRequest: (read: QueuedPlainRead) => PendingRequest,
): ReadQueue {
  const { cluster, turns, bufferPool, storage, counters } = deps;
  const { log, stateMachine } = storage;
  return new ReadQueue(
    {
      cluster,
      turns,
      client,
      bufferPool,
      log,
      stateMachine,
      counters,
      executor: readExecutor,
      readPool: pools.reads,
      toRequest,
      activeReads: localShards.activeReads,
      revisionWaits: new RevisionWaits({ cluster, stateMachine, client }, replica, pools.parkedReads),
      leasedReads: new LeasedReads(replica, storage.leases, router),
      expiry,
      meter,
    },
    replica,
  );
}
