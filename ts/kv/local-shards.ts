import type { Replica } from '../multiraft/replica.js';
import type { KvContext } from './context.js';
import { ReadExecutor } from './reads/read-executor.js';
import type { ReadQueue } from './reads/read-queue.js';
import { RequestBudget } from './request-budget.js';
import { ResultDispatcher } from './result-dispatcher.js';
import { Shard, type SharedShardState } from './shard.js';
import type { Gauges } from './status/metrics.js';

const BLOCKED_TRANSACTIONS_LISTED_MAX = 32;

/**
 * The shards that have a replica on this node. Holds their shared state, and tracks which of them have pending work, so
 * that idle shards cost nothing in a turn (one iteration of the event loop).
 */
export class LocalShards {
  readonly byGroup = new Map<number, Shard>();
  /** The shard of the meta group, which stores the cluster's metadata and has a replica on every node. */
  readonly metaShard: Shard;
  readonly shared: SharedShardState;
  readonly #context: KvContext;
  readonly #readExecutor: ReadExecutor;
  /** The read queues (one per shard) that have work to do in this turn. */
  readonly #activeReads = new Set<ReadQueue>();
  /** The shards that have requests waiting for a leader. */
  readonly #waitingForLeader = new Set<Shard>();

  constructor(context: KvContext) {
    const { limits, stateMachine, multiRaft } = context;
    // Each budget limits the number and total size of one class of pending requests, over all shards. One request is
    // one frame.
    const readBudget = new RequestBudget(limits.readFramesMax, limits.readBytesMax);
    // A read is *parked* while it waits for its shard to reach a requested revision, or for its client to consume
    // earlier responses.
    const parkedBudget = new RequestBudget(limits.readFramesMax, limits.readBytesMax);
    this.#context = context;
    this.#readExecutor = new ReadExecutor(context, parkedBudget);
    this.shared = {
      proposalBudget: new RequestBudget(limits.proposalFramesMax, limits.proposalBytesMax),
      // The two-phase commit steps of cross-shard transactions are only counted, because the client requests that cause
      // them are already limited.
      txnStepBudget: new RequestBudget(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY),
      leaderWaitBudget: new RequestBudget(limits.waitingFramesMax, limits.waitingBytesMax),
      // For requests that wait on keys which a cross-shard transaction has locked.
      lockWaitBudget: new RequestBudget(limits.proposalFramesMax, limits.proposalBytesMax),
      watcherBudget: new RequestBudget(limits.watchersMax, limits.readBytesMax),
      markWaitingForLeader: (shard) => this.#waitingForLeader.add(shard),
      reads: {
        executor: this.#readExecutor,
        readBudget,
        parkedBudget,
        markActive: (reads) => this.#activeReads.add(reads),
      },
      results: new ResultDispatcher(stateMachine, (group) => this.byGroup.get(group)?.writes),
    };
    this.metaShard = this.add(multiRaft.metaReplica);
  }

  /** @param forwardsPending - The number of requests that were forwarded to other nodes and await a response. */
  gauges(forwardsPending: number): Gauges {
    const { proposalBudget, txnStepBudget, leaderWaitBudget, reads, watcherBudget } = this.shared;
    return {
      proposalsInFlight: proposalBudget.frames,
      txnStepsInFlight: txnStepBudget.frames,
      readsWaiting: reads.readBudget.frames + reads.parkedBudget.frames,
      watchers: watcherBudget.frames,
      framesWaitingForLeader: leaderWaitBudget.frames,
      forwardsPending,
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

  add(replica: Replica): Shard {
    const shard = this.byGroup.get(replica.groupId) ?? new Shard(this.#context, this.shared, replica);
    this.byGroup.set(replica.groupId, shard);
    return shard;
  }

  remove(group: number): void {
    const shard = this.byGroup.get(group);
    this.byGroup.delete(group);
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
    this.shared.results.drain(this.#context.multiRaft.progress.resultsBytes);
    let applyRequested = false;
    for (const reads of this.#activeReads) {
      // The queue passes its ready reads to `#readExecutor`, which performs them below.
      if (reads.serve()) applyRequested = true;
      if (reads.isIdle) this.#activeReads.delete(reads);
    }
    this.#readExecutor.serve();
    return applyRequested;
  }

  /**
   * Drops requests that have timed out or whose client has disconnected, and retries those that are waiting.
   *
   * @param releaseWaiting - Routes the shard's waiting requests if it now has a leader.
   */
  tick(releaseWaiting: (shard: Shard) => void): void {
    for (const reads of this.#activeReads) reads.sweep();
    for (const shard of this.#waitingForLeader) {
      shard.leaderWaitQueue.sweep();
      releaseWaiting(shard);
      if (shard.leaderWaitQueue.isEmpty) this.#waitingForLeader.delete(shard);
    }
    this.#readExecutor.sweep();
    this.#readExecutor.resume();
  }
}
