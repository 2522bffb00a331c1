import type { Clock, Random } from '../base/clock.js';
import type { ClusterView, TurnRequests } from '../multiraft/cluster-view.js';
import type { BufferPool } from '../multiraft/log/staging.js';
import type { NodeLimits } from '../multiraft/options.js';
import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import type { RequestTags } from '../multiraft/request-tags.js';
import type { LogStore, StateMachine } from '../storage/index.js';
import type { Network } from '../transport/network.js';
import { KeyExpiry } from './expiry.js';
import type { InternalClient } from './internal-client.js';
import { ReadExecutor } from './reads/read-executor.js';
import { ReadQueue } from './reads/read-queue.js';
import { RevisionWaits } from './reads/revision-waits.js';
import { RequestBudget } from './request-budget.js';
import type { LeaderDispatcher } from './routing/leader-dispatcher.js';
import type { LeaderTracker } from './routing/leader-tracker.js';
import type { Rejections } from './routing/rejections.js';
import { Shard } from './shard.js';
import { LoadMeter } from './split/load-meter.js';
import type { Counters, Gauges } from './status/metrics.js';
import type { Transactions } from './txn/transactions.js';
import { ChangeFeed } from './watch/change-feed.js';
import { ResultDispatcher, WritePipeline } from './write-pipeline.js';

const BLOCKED_TRANSACTIONS_LISTED_MAX = 32;

export interface LocalShardsDeps {
  readonly cluster: ClusterView;
  readonly turns: TurnRequests;
  readonly tags: RequestTags;
  readonly bufferPool: BufferPool;
  readonly log: LogStore;
  readonly stateMachine: StateMachine;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: NodeLimits;
  readonly counters: Counters;
  readonly client: InternalClient;
  readonly rejections: Rejections;
  readonly dispatcher: LeaderDispatcher;
  readonly leaders: LeaderTracker;
  readonly createTransactions: (replica: ReplicaHandle, writes: WritePipeline, budget: RequestBudget) => Transactions;
}

/**
 * The shards that have a replica on this node. Holds their shared state, and tracks which of them have pending work, so
 * that idle shards cost nothing in a turn (one iteration of the event loop).
 */
export class LocalShards {
  readonly byGroup = new Map<number, Shard>();
  /** The shard of the meta group, which stores the cluster's metadata and has a replica on every node. */
  readonly metaShard: Shard;
  readonly #deps: LocalShardsDeps;
  readonly #readExecutor: ReadExecutor;
  /** The read queues (one per shard) that have work to do in this turn. */
  readonly #activeReads = new Set<ReadQueue>();
  readonly #budgets: ReturnType<typeof createBudgets>;
  readonly #results: ResultDispatcher;

  constructor(deps: LocalShardsDeps) {
    const { cluster, turns, tags, bufferPool, stateMachine, rejections, limits } = deps;
    this.#deps = deps;
    this.#budgets = createBudgets(limits);
    this.#readExecutor = new ReadExecutor(
      { cluster, turns, tags, bufferPool, stateMachine, rejections },
      this.#budgets.parkedBudget,
    );
    this.#results = new ResultDispatcher(stateMachine, (group) => this.byGroup.get(group)?.writes);
    this.metaShard = this.add(cluster.metaReplica);
  }

  get gauges(): Omit<Gauges, 'framesWaitingForLeader' | 'forwardsPending'> {
    const { proposalBudget, txnStepBudget, readBudget, parkedBudget, watcherBudget } = this.#budgets;
    return {
      proposalsInFlight: proposalBudget.frames,
      txnStepsInFlight: txnStepBudget.frames,
      readsWaiting: readBudget.frames + parkedBudget.frames,
      watchers: watcherBudget.frames,
    };
  }

  /**
   * The shards whose keys are locked by a stuck cross-shard transaction, each with the shard that coordinates it.
   * Reported in the node's status.
   */
  get blockedTransactions(): { shard: number; coordinator: number }[] {
    return [...this.byGroup]
      .flatMap(([shard, { transactions }]) =>
        transactions.blockingCoordinators.map((coordinator) => ({ shard, coordinator })),
      )
      .slice(0, BLOCKED_TRANSACTIONS_LISTED_MAX);
  }

  add(replica: ReplicaHandle): Shard {
    const shard = this.byGroup.get(replica.groupId) ?? this.#createShard(replica);
    this.byGroup.set(replica.groupId, shard);
    return shard;
  }

  remove(group: number): void {
    const shard = this.byGroup.get(group);
    this.byGroup.delete(group);
    this.#deps.leaders.untrack(group);
    shard?.onRemoved();
  }

  /** Resumes the reads that were paused by backpressure. */
  resumeReads(): void {
    this.#readExecutor.resume();
  }

  beforeTurn(): void {
    this.#readExecutor.startTurn();
    for (const reads of this.#activeReads) reads.requestReadIndex();
  }

  /**
   * Responds to the writes and reads that are ready. Returns true if it asked a replica to apply entries that a read is
   * waiting for. The turn then processes its replicas once more.
   */
  afterApply(): boolean {
    // `resultsBytes` is the size of the write results that the storage engine has ready.
    this.#results.drain(this.#deps.cluster.progress.resultsBytes);
    let applyRequested = false;
    for (const reads of this.#activeReads) {
      // The queue passes its ready reads to `#readExecutor`, which performs them below.
      if (reads.serve()) applyRequested = true;
      if (reads.isIdle) this.#activeReads.delete(reads);
    }
    this.#readExecutor.serve();
    return applyRequested;
  }

  /** Drops the reads that have timed out or whose client has disconnected, and retries those that are parked. */
  tick(): void {
    for (const reads of this.#activeReads) reads.sweep();
    this.#readExecutor.sweep();
    this.#readExecutor.resume();
  }

  #createShard(replica: ReplicaHandle): Shard {
    const { cluster, turns, tags, bufferPool, log, stateMachine, network, clock, random, limits } = this.#deps;
    const { counters, client, rejections, dispatcher, leaders } = this.#deps;
    const { proposalBudget, txnStepBudget, lockWaitBudget, readBudget, parkedBudget, watcherBudget } = this.#budgets;
    const executor = this.#readExecutor;
    const activeReads = this.#activeReads;
    const meter = new LoadMeter(random);
    const writes = new WritePipeline(
      { log, clock, counters, rejections, proposalBudget, txnStepBudget },
      replica,
      meter,
    );
    const transactions = this.#deps.createTransactions(replica, writes, lockWaitBudget);
    const expiry = new KeyExpiry({ tags, stateMachine, clock, client }, replica);
    const revisionWaits = new RevisionWaits({ cluster, stateMachine, client, rejections }, replica, parkedBudget);
    const readDeps = {
      cluster,
      bufferPool,
      log,
      stateMachine,
      counters,
      rejections,
      executor,
      readBudget,
      activeReads,
    };
    const reads = new ReadQueue(readDeps, replica, revisionWaits, expiry, meter);
    const feedDeps = { cluster, turns, tags, bufferPool, stateMachine, network, clock, limits, client, rejections };
    const createChangeFeed = () => new ChangeFeed(feedDeps, replica, executor, watcherBudget);
    const parts = { replica, writes, reads, transactions, leaderHints: leaders.track(replica), meter, expiry };
    return new Shard({ dispatcher, results: this.#results, createChangeFeed }, parts);
  }
}

/** Each budget limits the number and total size of one class of pending requests, over all shards. */
function createBudgets(limits: NodeLimits) {
  return {
    proposalBudget: new RequestBudget(limits.proposalFramesMax, limits.proposalBytesMax),
    // Steps of the two-phase commit are only counted, because the client requests that cause them are already limited.
    // In a shared budget, the writes that wait for a transaction's locks could block the steps that release them.
    txnStepBudget: new RequestBudget(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY),
    // For requests that wait on keys which a cross-shard transaction has locked.
    lockWaitBudget: new RequestBudget(limits.proposalFramesMax, limits.proposalBytesMax),
    readBudget: new RequestBudget(limits.readFramesMax, limits.readBytesMax),
    // A read is *parked* while it waits for its shard to reach a requested revision, or for its client to consume
    // earlier responses. Such reads must not crowd out others.
    parkedBudget: new RequestBudget(limits.readFramesMax, limits.readBytesMax),
    watcherBudget: new RequestBudget(limits.watchersMax, limits.readBytesMax),
  };
}
