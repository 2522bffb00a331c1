import { EraftError } from '../base/errors.js';
import type { PendingRecord } from '../multiraft/log/staging.js';
import type { ReplicaHandle, ReplicaListener } from '../multiraft/replica-handle.js';
import type { KeyExpiry } from './expiry.js';
import type { ControlTurnTask } from './features.js';
import type { BlockedRequests } from './locks/blocked-requests.js';
import { PendingRequest } from './pending-request.js';
import type { ReadQueue } from './reads/read-queue.js';
import type { ReadRoutePublisher } from './reads/read-routes.js';
import type { LeaderDispatcher } from './routing/leader-dispatcher.js';
import type { LeaderHints } from './routing/leader-hints.js';
import type { LoadMeter } from './split/load-meter.js';
import type { Transactions } from './txn/transactions.js';
import type { ChangeFeed } from './watch/change-feed.js';
import type { LeaderWritePipeline, ResultDispatcher } from './write-pipeline.js';

const REPLICA_MOVED_MESSAGE =
  'the replica that was handling the write moved to another node. The write may have been applied';

interface ShardDeps {
  readonly writes: LeaderWritePipeline;
  readonly reads: ReadQueue;
  readonly transactions: Transactions;
  readonly blockedRequests: BlockedRequests;
  readonly leaderHints: LeaderHints;
  readonly meter: LoadMeter;
  readonly expiry: KeyExpiry;
  readonly controlTurnTask: ControlTurnTask;
  readonly dispatcher: LeaderDispatcher;
  readonly results: ResultDispatcher;
  readonly createChangeFeed: () => ChangeFeed;
  readonly readRoutes: ReadRoutePublisher;
}

/**
 * The key-value service's state for one shard that has a replica on this node: its pending writes, reads, transactions
 * and watches. Receives the replica's Raft events, and passes them on to those components.
 */
export class LocalShard implements ReplicaListener {
  readonly replica: ReplicaHandle;
  readonly writes: LeaderWritePipeline;
  readonly reads: ReadQueue;
  readonly transactions: Transactions;
  /** The leader's id and address, as reported to clients. */
  readonly leaderHints: LeaderHints;
  /** Measures the request load, to decide when and where to split the shard. */
  readonly meter: LoadMeter;
  /** Deletes keys whose TTL has run out. */
  readonly expiry: KeyExpiry;
  readonly #deps: ShardDeps;
  /** Serves watches. Null until the first watch. */
  #changeFeed: ChangeFeed | null = null;

  constructor(deps: ShardDeps, replica: ReplicaHandle) {
    this.#deps = deps;
    this.replica = replica;
    this.writes = deps.writes;
    this.reads = deps.reads;
    this.transactions = deps.transactions;
    this.leaderHints = deps.leaderHints;
    this.meter = deps.meter;
    this.expiry = deps.expiry;
  }

  get changeFeed(): ChangeFeed {
    this.#changeFeed ??= this.#deps.createChangeFeed();
    return this.#changeFeed;
  }

  /** Call before serving a request. If it then hits a key that a transaction has locked, it waits and is retried. */
  enableRetryIfBlocked(frame: Uint8Array, pending: PendingRequest): void {
    if (this.transactions.isActive) this.#deps.blockedRequests.enableRetryIfBlocked(frame, pending);
  }

  onApplied(): void {
    this.expiry.onApplied();
    this.reads.onApplied();
    this.#changeFeed?.onApplied();
  }

  onControlTurn(): void {
    this.#deps.readRoutes.onReplicaActive(this.replica);
    this.#deps.controlTurnTask.onControlTurn(this.replica);
    this.transactions.onControlTurn();
  }

  /** Sends the waiting reads and watches to another replica. `LeaderWritePipeline` withholds the results of writes. */
  onQuarantined(): void {
    for (const component of [this.reads, this.#changeFeed]) component?.failAll(() => this.leaderHints.notLeaderError());
    this.#changeFeed = null;
  }

  onApplyStopped(): void {
    const message = 'the data of the replica that was handling the write is damaged. The write may have been applied';
    this.writes.failAll((inDoubt) =>
      inDoubt ? new EraftError('ERAFT_OUTCOME_UNKNOWN', message) : this.replica.damage.writeError(),
    );
  }

  onProposed(index: number, term: number, record: PendingRecord): void {
    const waiters = this.writes.takeWaiters(record);
    this.writes.onProposed(index, term, record, waiters);
    const requests = waiters.filter((waiter) => waiter instanceof PendingRequest);
    if (requests.some((pending) => pending.deletesRange)) this.reads.onRangeDeletionProposed(index);
    if (requests.some((pending) => pending.isTxnStep)) this.transactions.onProposed(index, requests);
    this.#deps.results.markWaiting(this.replica.groupId, this.writes);
  }

  /**
   * Called when the requests in `record` were rejected: this replica is not the leader, or has too many uncommitted
   * entries.
   */
  onNotProposed(record: PendingRecord, reason: 'not-leader' | 'uncommitted-limit'): void {
    const waiters = this.writes.takeWaiters(record);
    const requests = waiters.filter((waiter) => waiter instanceof PendingRequest);
    // Transactions only need to know that these requests have left the proposal queue. None of them can enter the log
    // after `lastIndex`.
    if (requests.some((pending) => pending.isTxnStep)) this.transactions.onProposed(this.replica.lastIndex, requests);
    this.writes.onNotProposed(waiters, reason);
  }

  onReadIndex(readId: number, index: number): void {
    this.reads.onReadIndex(readId, index);
  }

  onReadAborted(readId: number): void {
    this.reads.onReadAborted(readId);
  }

  /** Returns whether a request is waiting for the result of an entry in the index range (`from`, `to`]. */
  wantsResults(from: number, to: number): boolean {
    return this.writes.wantsResults(from, to);
  }

  /** Called when the replica's role, term or leader has changed. */
  onRoleChange(): void {
    const { role, term, changes: membershipChanges } = this.replica;
    if (role !== 'leader') membershipChanges.failAll(() => this.leaderHints.notLeaderError());
    this.writes.onLeadershipChange(role === 'leader', term);
    if (role !== 'leader') this.transactions.stop();
  }

  /** Fails all pending requests, because the replica has been removed from this node. */
  onRemoved(): void {
    // Infinity stands for "no term": only a leader's term is compared with those of its proposals.
    this.writes.onLeadershipChange(/* isLeader */ false, /* term */ Number.POSITIVE_INFINITY);
    this.failAll((inDoubt) =>
      inDoubt ? new EraftError('ERAFT_OUTCOME_UNKNOWN', REPLICA_MOVED_MESSAGE) : this.leaderHints.notLeaderError(),
    );
  }

  /** Fails all pending requests. `inDoubt` is true for a write that may have been applied. */
  failAll(makeError: (inDoubt: boolean) => EraftError): void {
    this.writes.failAll(makeError);
    this.reads.failAll(makeError);
    this.#deps.dispatcher.failQueued(this.replica, makeError);
    this.#changeFeed?.failAll(makeError);
    this.expiry.stop();
    this.#deps.controlTurnTask.stop(this.replica);
    this.transactions.stop();
  }
}
