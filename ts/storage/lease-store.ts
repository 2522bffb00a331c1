import type { LeaseCheck } from './outcomes.js';

/**
 * Publishes this node's read leases to all threads that use the storage (docs/internals/read-leases.md). While a group
 * has a lease, `LogStore.submit` records which keys its entries may change. No method blocks on disk I/O.
 */
export interface LeaseStore {
  /**
   * Returns the time in milliseconds on the lease clock. In stepped mode it is the time last passed to
   * `Storage.setNow`.
   */
  now(): number;
  /**
   * Begins or extends the group's lease. At the beginning, all entries submitted so far count as changing all keys.
   *
   * Call it on the thread that submits entries, and only once the entry that the grant names has been passed to
   * `LogStore.submit`. The lease ends when that thread closes its `Storage` or exits.
   *
   * @param expiresAtMs - A time on the lease clock. May be infinite.
   * @param logTimeHorizon - A key that expires by this log time is not read under the lease. May be infinite. It never
   *   decreases until `end`.
   * @param logTime - An estimate of the leader's current log time.
   */
  start(group: number, expiresAtMs: number, logTimeHorizon: number, logTime?: number): void;
  /** Returns the log time from which a read under the lease computes TTLs. Undefined if there is no usable lease. */
  logTime(group: number): number | undefined;
  /** Ends the group's lease, if any. An expired lease costs memory and time until this is called. Never throws. */
  end(group: number): void;
  /** Returns whether any thread has tried to use the group's current lease since the last call. */
  takeWasRead(group: number): boolean;
  /** Returns whether the group has a lease that has not expired, and records the attempt for `takeWasRead`. */
  tryUse(group: number): boolean;
  /** Checks whether a linearizable `ReadBatch` can be served under the group's lease. */
  checkRead(group: number, batch: Uint8Array): LeaseCheck;
  /** Returns the number of keys that `KvStateMachine.getLeased` has read on all threads, or 0 after `close`. */
  readCount(): number;
}
