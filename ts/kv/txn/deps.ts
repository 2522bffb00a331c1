import type { Replica } from '../../multiraft/replica.js';
import type { KvContext } from '../context.js';
import type { RequestBudget } from '../request-budget.js';
import type { WritePipeline } from '../write-pipeline.js';
import type { LockQueue } from './lock-queue.js';

/** The dependencies that the components of one shard's cross-shard transactions share (see transactions.ts). */
export interface TxnDeps {
  readonly context: KvContext;
  readonly replica: Replica;
  readonly writes: WritePipeline;
  readonly lockQueue: LockQueue;
  /** The node-wide limit on the number and total size of the requests that wait for locks. */
  readonly lockWaitBudget: RequestBudget;
}

/**
 * Returns whether the replica leads in `term` and is not transferring its leadership, so that it may append to its log.
 */
export function canPropose({ raft, isStopped }: Replica, term = raft.term): boolean {
  return raft.role === 'leader' && raft.term === term && raft.transferee === 0 && !isStopped;
}
