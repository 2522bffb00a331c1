import { EraftError } from '../base/errors.js';
import type { PendingRecord } from '../multiraft/log/proposals.js';
import type { Replica } from '../multiraft/replica.js';
import type { ReplicaListener } from '../multiraft/replica-handle.js';
import type { KvContext } from './context.js';
import { KeyExpiry } from './expiry.js';
import { ReadQueue, type SharedReadState } from './reads/read-queue.js';
import type { RequestBudget } from './request-budget.js';
import type { ResultDispatcher } from './result-dispatcher.js';
import { LeaderHints } from './routing/leader-hints.js';
import { LeaderWaitQueue } from './routing/leader-wait-queue.js';
import { LoadMeter } from './split/load-meter.js';
import { StepSender } from './txn/steps.js';
import { Transactions } from './txn/transactions.js';
import { ChangeFeed } from './watch/change-feed.js';
import { type WriteBudgets, WritePipeline } from './write-pipeline.js';

const REPLICA_MOVED_MESSAGE =
  'the replica that was handling the write moved to another node. The write may have been applied';

/**
 * The state that all shards of a node share. Each budget limits the number and bytes of one class of pending requests,
 * over all shards together.
 */
export interface SharedShardState extends WriteBudgets {
  readonly leaderWaitBudget: RequestBudget;
  /** The budget for requests that wait on the key locks of cross-shard transactions. */
  readonly lockWaitBudget: RequestBudget;
  /** The budget for watch requests that wait for changes. */
  readonly watcherBudget: RequestBudget;
  /**
   * Adds a shard to the node's set of shards with a non-empty `leaderWaitQueue`. It is removed once that queue is
   * empty.
   */
  readonly markWaitingForLeader: (shard: Shard) => void;
  readonly reads: SharedReadState;
  /** Delivers the results of applied entries to the write pipelines that wait for them. */
  readonly results: ResultDispatcher;
}

/**
 * The key-value service's state for one shard that has a replica on this node: its pending writes, reads, transactions
 * and watches. Receives the replica's Raft events, and passes them on to those components.
 */
export class Shard implements ReplicaListener {
  readonly replica: Replica;
  readonly writes: WritePipeline;
  readonly reads: ReadQueue;
  readonly transactions: Transactions;
  /** Holds the requests that need the group's leader while none is available. */
  readonly leaderWaitQueue: LeaderWaitQueue;
  /** The leader's id and address, as reported to clients. */
  readonly leaderHints: LeaderHints;
  /** Measures the request load, to decide when and where to split the shard. */
  readonly meter: LoadMeter;
  readonly #context: KvContext;
  readonly #shared: SharedShardState;
  /** Deletes keys whose TTL has run out. */
  readonly expiry: KeyExpiry;
  /** Serves watches. Null until the first watch. */
  #changeFeed: ChangeFeed | null = null;

  constructor(context: KvContext, shared: SharedShardState, replica: Replica) {
    this.replica = replica;
    this.meter = new LoadMeter(context.random);
    this.writes = new WritePipeline(context, replica, shared, this.meter);
    this.transactions = new Transactions({
      replica,
      writes: this.writes,
      stateMachine: context.stateMachine,
      steps: new StepSender(context.client, context.multiRaft),
      lockWaitBudget: shared.lockWaitBudget,
      clock: context.clock,
      unixMs: () => context.multiRaft.wallClocks.now().earliest,
      random: context.random,
      reroute: context.reroute,
      reject: context.reject,
    });
    this.expiry = new KeyExpiry(context, replica);
    this.reads = new ReadQueue(context, replica, shared.reads, this.expiry, this.meter);
    this.leaderWaitQueue = new LeaderWaitQueue(context, shared.leaderWaitBudget, () =>
      shared.markWaitingForLeader(this),
    );
    this.leaderHints = new LeaderHints(context.multiRaft.membership.id, replica.groupId);
    this.#context = context;
    this.#shared = shared;
  }

  get changeFeed(): ChangeFeed {
    const { reads, watcherBudget } = this.#shared;
    this.#changeFeed ??= new ChangeFeed(this.#context, this.replica, reads.executor, watcherBudget);
    return this.#changeFeed;
  }

  onApplied(): void {
    this.expiry.onApplied();
    this.reads.onApplied();
    this.transactions.onApplied();
    this.#changeFeed?.onApplied();
  }

  /** Sends the waiting reads and watches to another replica. `WritePipeline` withholds the results of writes. */
  onDiverged(): void {
    for (const component of [this.reads, this.#changeFeed]) component?.failAll(() => this.leaderHints.notLeaderError());
    this.#changeFeed = null;
  }

  onProposed(index: number, term: number, record: PendingRecord): void {
    const requests = this.writes.takeRequests(record);
    this.writes.onProposed(index, term, record, requests);
    if (requests.some((pending) => pending.deletesRange)) this.reads.onRangeDeletionProposed(index);
    this.transactions.onProposed(index, requests);
    this.#shared.results.markWaiting(this.writes);
  }

  /**
   * Called when the requests in `record` were rejected: this replica is not the leader, or has too many uncommitted
   * entries.
   */
  onNotProposed(record: PendingRecord, reason: 'not-leader' | 'uncommitted-limit'): void {
    const requests = this.writes.takeRequests(record);
    // Transactions only need to know that these requests have left the proposal queue. None of them can enter the log
    // after `lastIndex`.
    this.transactions.onProposed(this.replica.raft.lastIndex, requests);
    this.writes.onNotProposed(requests, reason);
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
    const { raft, changes: membershipChanges } = this.replica;
    if (raft.role !== 'leader') membershipChanges.failAll(() => this.leaderHints.notLeaderError());
    this.writes.onLeadershipChange(raft.role === 'leader', raft.term);
    if (raft.role !== 'leader') this.transactions.stop();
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
    for (const component of [this.writes, this.reads, this.leaderWaitQueue, this.#changeFeed])
      component?.failAll(makeError);
    this.expiry.stop();
    this.transactions.stop();
  }
}
