import type { Gathered } from './log/proposals.js';

/** Callbacks from a replica to the service that uses it. They must not throw. */
export interface GroupListener<W> {
  /** The batches in `record` are now log entry (index, term). The entry may commit under this leader or a later one. */
  onProposed(index: number, term: number, record: Gathered<W>): void;
  /** The batches in `record` were rejected and will never be in any log. */
  onNotProposed(record: Gathered<W>, why: 'not-leader' | 'uncommitted-limit'): void;
  onRead(context: number, index: number): void;
  onReadLost(context: number): void;
  wantsResults(from: number, to: number): boolean;
  /** Called in each turn of the replica, after the entries that are due were passed to the state machine. */
  onApplied(): void;
  /**
   * Called just before a leadership transfer starts. Commands proposed during this call still enter this leader's log.
   */
  beforeHandOver(): void;
}
