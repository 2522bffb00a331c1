import type { PendingRecord } from './log/proposals.js';

/** Callbacks from a replica to the service that uses it. They must not throw. */
export interface ReplicaListener<Waiter> {
  /** The batches in `record` are now log entry (index, term). The entry may commit under this leader or a later one. */
  onProposed(index: number, term: number, record: PendingRecord<Waiter>): void;
  /** The batches in `record` were rejected and will never be in any log. */
  onNotProposed(record: PendingRecord<Waiter>, reason: 'not-leader' | 'uncommitted-limit'): void;
  onReadIndex(context: number, index: number): void;
  onReadAborted(context: number): void;
  wantsResults(from: number, to: number): boolean;
  /** Called in each turn of the replica, after the entries that are due were passed to the state machine. */
  onApplied(): void;
  /**
   * Called just before a leadership transfer starts. Commands proposed during this call still enter this leader's log.
   */
  beforeLeadershipTransfer(): void;
}
