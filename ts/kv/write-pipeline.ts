import { EraftError, noRoomError } from '../base/errors.js';
import { KiB, MiB } from '../base/limits.js';
import type { Holder, Pool } from '../base/pool.js';
import { isOutOfDescriptors } from '../base/process-limits.js';
import { isUnhealthy } from '../multiraft/disk-health.js';
import type { PendingRecord } from '../multiraft/log/staging.js';
import type { ReplicaHandle } from '../multiraft/replica-handle.js';
import { decodeBatchSummary } from '../proto/command-batch.js';
import type { CostBudgets } from '../proto/cost-budgets.js';
import { FRAME, FRAME_HEADER_BYTES, type FrameHeader, frameBody, writeFrameHeader } from '../proto/frame.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { ReplicaId } from '../raft/messages.js';
import { type KvStateMachine, ResultCursor, type VerifiedBatch } from '../storage/index.js';
import type { GrowthLimiter } from './growth.js';
import type { NodeDeps } from './node-deps.js';
import { costIn, PendingRequest } from './pending-request.js';
import { type Requester, userOf } from './requester.js';
import type { Router } from './routing/router.js';
import type { LoadMeter } from './split/load-meter.js';

/** The size of the writes that may be in flight however little room the disks have. */
const IN_FLIGHT_BYTES_MIN = 2 * MiB;
/** A write takes space in both the log and the store. This factor allows for twice as much. */
const ROOM_PER_BYTE_IN_FLIGHT = 4;
/** A frame of at most this size, such as a lock renewal, is accepted however much room the writes in flight need. */
const SMALL_FRAME_BYTES = 1 * KiB;
/** While writes are paced, a write is rejected if it would wait longer than this, or a small one twice as long. */
const PACING_DELAY_MS_MAX = 1_000;
/** An entry that takes this long to execute is logged, at most once in `SLOW_LOG_INTERVAL_MS` for each group. */
const SLOW_ENTRY_MICROS = 100_000;
const SLOW_LOG_INTERVAL_MS = 1_000;

/**
 * A write to client keys of one shard that was proposed on arrival, and whose response nothing observes. It can only
 * receive its result. For anything else, it becomes a `PendingRequest`.
 */
interface PlainWrite extends Holder {
  readonly requester: Requester;
  readonly group: number;
  readonly requestId: number;
  readonly deadline: number;
  readonly frameBytes: number;
}

/** A write that waits for the result of its batch. */
export type BatchWaiter = PlainWrite | PendingRequest;

/** A log entry that this replica proposed, and the writes that wait for its results. */
interface ProposedEntry {
  readonly index: number;
  readonly term: number;
  readonly waiters: BatchWaiter[];
  readonly proposedAt: number;
}

export interface WritePipelineDeps extends NodeDeps<'log' | 'clock' | 'logger' | 'counters'> {
  readonly proposalPool: Pool;
  readonly txnStepPool: Pool;
  readonly growth: Pick<GrowthLimiter, 'hasRoomFor' | 'mayRestrict' | 'restrict'>;
  readonly router: Pick<Router, 'createRequest'>;
  /** Returns the cluster's setting, as this node knows it. */
  readonly costBudgets: () => CostBudgets;
}

/**
 * The write path on a group's leader. All batches that arrive in one turn are validated and proposed as one log entry.
 * Responses are sent once the state machine has executed the entry.
 *
 * Results are matched by index and term, never by index alone. A leader that loses and regains leadership may find
 * another leader's entry at an index where it had proposed its own.
 */
export class LeaderWritePipeline {
  readonly #meter: LoadMeter;
  readonly #deps: WritePipelineDeps;
  readonly #replica: ReplicaHandle;
  /** The writes whose batches the replica has not yet put into a log entry, oldest first. */
  readonly #unproposed: BatchWaiter[] = [];
  /** The entries that wait for their results, oldest first. */
  #proposed: ProposedEntry[] = [];
  #lastSlowLogAt = Number.NEGATIVE_INFINITY;

  constructor(deps: WritePipelineDeps, replica: ReplicaHandle, meter: LoadMeter) {
    this.#meter = meter;
    this.#deps = deps;
    this.#replica = replica;
  }

  /**
   * Adds a write frame to this turn's proposal. Returns false if it rejected the request. `frame` is valid only during
   * the call.
   */
  propose(frame: Uint8Array, pending: PendingRequest): boolean {
    const pool = pending.isTxnStep ? this.#deps.txnStepPool : this.#deps.proposalPool;
    const batch = this.admit(frame, pending, pool);
    if (batch === undefined) return false;
    const body = this.#withoutRefusedData(frameBody(frame), pending);
    if (body === undefined) return false;
    pending.deletesRange = batch.deletesRange;
    this.#addToProposal(body, batch, pending);
    // From here on, the write may be applied even if the request fails.
    pending.markDispatched();
    if (pending.isTxnStep) this.#meter.onTxnStep(frame);
    else if (batch.commandCount > 0) this.#meter.onWrite(frame, batch.commandCount);
    return true;
  }

  // SAFETY: a plain write is proposed without a `PendingRequest`, and its deadline is in no timer.
  // Claim:   it is admitted, times out and fails exactly as a request would.
  // Why:     it is accepted only if `propose` would accept the batch unchanged, and has the same charge. Deadlines
  //          and disconnections are checked only at ticks, and `convertPlainWrites` runs first. Every outcome other
  //          than a result goes through `#toRequest`.
  // Tested:  test/unit/kv/plain-writes.test.ts
  /**
   * Like `propose`, for a plain write. Returns false and changes nothing if the write is not plain, or would be
   * rejected. The caller must call `convertPlainWrites` before the router's next tick.
   */
  tryProposePlain(frame: Uint8Array, { group, request }: FrameHeader, requester: Requester, deadline: number): boolean {
    const { proposalPool, growth } = this.#deps;
    const { damage, blockingFullDisks } = this.#replica;
    if (!damage.isIntact || blockingFullDisks.length > 0 || growth.mayRestrict) return false;
    const fairShare = requester.caller?.fairShare;
    const write: PlainWrite = { requester, fairShare, group, requestId: request, deadline, frameBytes: frame.length };
    const cost = costIn(proposalPool, frame.length);
    if (!proposalPool.admits(cost, write) || this.#mayExhaustRoom(frame) || this.#wouldWaitTooLong(frame)) return false;
    const batch = this.#verify(frame);
    if (batch instanceof EraftError || batch.kind !== 'singleShard' || batch.deletesRange) return false;
    this.#meter.onWrite(frame, batch.commandCount);
    this.#addToProposal(frameBody(frame), batch, write);
    proposalPool.adjust(cost, write, 1);
    return true;
  }

  #addToProposal(body: Uint8Array, { commandCount, rangeConditionCount }: VerifiedBatch, waiter: BatchWaiter): void {
    this.#replica.proposeBatch(body, this.#deps.costBudgets(), commandCount, rangeConditionCount);
    // Waiters are matched to batches by position, so one whose batch the replica did not take must not be added.
    this.#unproposed.push(waiter);
    this.#deps.counters.proposedBatches++;
  }

  /** Turns all plain writes into requests, whose deadlines the router watches. */
  convertPlainWrites(): void {
    for (const { waiters } of this.#proposed) this.#toRequests(waiters);
    this.#toRequests(this.#unproposed);
  }

  /** Works in place, so that no write is converted twice. */
  #toRequests(waiters: BatchWaiter[]): PendingRequest[] {
    for (const [i, waiter] of waiters.entries()) waiters[i] = this.#toRequest(waiter);
    return waiters as PendingRequest[];
  }

  /** Returns the request that `propose` would have left waiting. It takes over the charge. */
  #toRequest(waiter: BatchWaiter): PendingRequest {
    if (waiter instanceof PendingRequest) return waiter;
    const { requester, group, requestId, deadline, frameBytes } = waiter;
    const pending = this.#deps.router.createRequest(requester, FRAME.write, group, requestId, deadline);
    this.#releaseCharge(waiter);
    pending.charge(this.#deps.proposalPool, frameBytes);
    pending.markDispatched();
    return pending;
  }

  #releaseCharge(write: PlainWrite): void {
    const { proposalPool } = this.#deps;
    proposalPool.adjust(-costIn(proposalPool, write.frameBytes), write, -1);
  }

  /**
   * Returns the batch to propose while disks lack room (growth.ts). If the batch has a refused command but no session,
   * no later batch depends on it, so the whole request is rejected, and the result is undefined.
   */
  #withoutRefusedData(body: Uint8Array, pending: PendingRequest): Uint8Array | undefined {
    const restricted = this.#deps.growth.restrict(body);
    if (!restricted?.hasRefusal) return restricted?.body ?? body;
    if (decodeBatchSummary(body).session === undefined) {
      pending.reject(noRoomError());
      return undefined;
    }
    const { rejected } = this.#deps.counters;
    rejected.ERAFT_DISK_FULL = (rejected.ERAFT_DISK_FULL ?? 0) + 1;
    return restricted.body;
  }

  /** Returns whether the writes in flight, which the measured room does not reflect yet, may use up that room. */
  #mayExhaustRoom(frame: Uint8Array): boolean {
    const { proposalPool, growth } = this.#deps;
    return (
      frame.length > SMALL_FRAME_BYTES &&
      !growth.hasRoomFor(ROOM_PER_BYTE_IN_FLIGHT * (proposalPool.used - IN_FLIGHT_BYTES_MIN))
    );
  }

  /** A long queue would delay lock renewals, and the writes of log time for which some reads wait. */
  #wouldWaitTooLong(frame: Uint8Array): boolean {
    const delayMsMax = frame.length <= SMALL_FRAME_BYTES ? 2 * PACING_DELAY_MS_MAX : PACING_DELAY_MS_MAX;
    return this.#replica.pacingDelayMs > delayMsMax;
  }

  #backpressureError({ isTxnStep, requester }: PendingRequest, frame: Uint8Array): EraftError | null {
    if (isTxnStep) return null;
    if (this.#mayExhaustRoom(frame))
      return new EraftError('ERAFT_OVERLOADED', 'the pending writes may need all remaining disk space. Retry later');
    if (requester.isInternal || !this.#wouldWaitTooLong(frame)) return null;
    return new EraftError('ERAFT_OVERLOADED', 'writes arrive faster than the disks can compact them. Retry later');
  }

  /** Validates a write, and charges it to `pool`. Returns undefined if it rejected the request. */
  admit(frame: Uint8Array, pending: PendingRequest, pool: Pool): VerifiedBatch | undefined {
    const { damage } = this.#replica;
    // The node's own writes continue while they can be applied, so that keys still expire.
    if (!(pending.requester.isInternal ? damage.canApply : damage.isIntact)) {
      pending.reject(damage.writeError());
      return undefined;
    }
    const outcome =
      diskFullError(this.#replica.blockingFullDisks) ??
      overloadError(pool, pending, frame) ??
      this.#backpressureError(pending, frame) ??
      this.#verify(frame);
    if (outcome instanceof EraftError) {
      pending.reject(outcome);
      return undefined;
    }
    pending.charge(pool, frame.length);
    return outcome;
  }

  #verify(frame: Uint8Array): VerifiedBatch | EraftError {
    try {
      return this.#deps.log.verifyBatch(frame, FRAME_HEADER_BYTES, frame.length);
    } catch (invalid) {
      if (invalid instanceof EraftError) return invalid;
      throw invalid;
    }
  }

  /** Removes and returns the writes whose batches are in `record`. Must be called once for each reported record. */
  takeWaiters(record: PendingRecord): BatchWaiter[] {
    return this.#unproposed.splice(0, record.batchCount);
  }

  /** Called when `record`, this turn's batches encoded as one log entry, has been appended to the leader's log. */
  onProposed(index: number, term: number, record: PendingRecord, waiters: BatchWaiter[]): void {
    const { counters, clock } = this.#deps;
    counters.proposals++;
    counters.proposedCommands += record.commandCount;
    counters.proposedBytes += record.end - record.start;
    counters.batchCommands.observe(record.commandCount);
    this.#proposed.push({ index, term, waiters, proposedAt: clock.now() });
  }

  onNotProposed(waiters: BatchWaiter[], reason: 'not-leader' | 'uncommitted-limit'): void {
    for (const pending of this.#toRequests(waiters)) {
      if (reason === 'not-leader') pending.rejectNotLeader();
      else
        pending.reject(
          new EraftError('ERAFT_OVERLOADED', 'too many writes are waiting to be committed by a quorum. Retry later'),
        );
    }
  }

  /** True if a proposed entry is still waiting for its results. */
  get hasPendingProposals(): boolean {
    return this.#proposed.length > 0;
  }

  /** False while no proposed entry can have results, because the replica may not execute any of them yet. */
  get expectsResults(): boolean {
    const oldest = this.#proposed[0];
    return oldest !== undefined && oldest.index <= this.#replica.applyTarget;
  }

  /**
   * Returns whether a request is waiting for an entry in the index range (`from`, `to`]. The loop skips proposals up to
   * `from`, which stay in `#proposed` while another thread executes them.
   */
  wantsResults(from: number, to: number): boolean {
    for (const { index } of this.#proposed) if (index > from) return index <= to;
    return false;
  }

  /** Called when the entry at which `results` stands has been executed. */
  onResults(results: ResultCursor): void {
    const proposed = this.#dequeue(results.index, results.term);
    if (proposed === undefined) return;
    // The results of a diverged replica may be wrong. The client's retry gets those that the next leader has stored.
    if (this.#replica.isDiverged) this.#rejectOutcomeUnknown(proposed);
    else this.#respondToEntry(proposed, results);
  }

  /**
   * Rejects the proposals from this replica's earlier terms as leader with `ERAFT_OUTCOME_UNKNOWN`, because it may not
   * learn in time whether they commit. If the local disk is healthy, proposals that are already committed and locally
   * durable are kept. This replica will apply them under any leader.
   */
  onLeadershipChange(isLeader: boolean, term: number): void {
    const replica = this.#replica;
    const { health, durableIndex } = replica.status();
    const willApplyUpToIndex = isUnhealthy(health) ? 0 : Math.min(replica.commitIndex, durableIndex);
    const kept: ProposedEntry[] = [];
    for (const proposed of this.#proposed) {
      const { index, term: proposalTerm } = proposed;
      if (isLeader && proposalTerm === term) kept.push(proposed);
      else if (index <= willApplyUpToIndex && replica.termAt(index) === proposalTerm) kept.push(proposed);
      else this.#rejectOutcomeUnknown(proposed);
    }
    this.#proposed = kept;
  }

  /** Fails all pending writes. `inDoubt` is true for those that were proposed, and so may still be applied. */
  failAll(makeError: (inDoubt: boolean) => EraftError): void {
    for (const { waiters } of this.#proposed)
      for (const pending of this.#toRequests(waiters)) pending.fail(makeError(/* inDoubt */ true));
    this.#proposed = [];
    const unproposed = this.#toRequests(this.#unproposed);
    const abandoned = unproposed.splice(unproposed.length - this.#replica.abandonBatches());
    for (const pending of abandoned) pending.fail(makeError(/* inDoubt */ false));
  }

  #rejectOutcomeUnknown({ waiters }: ProposedEntry): void {
    const message = 'leadership was lost while the write was in progress. The write may have been applied';
    for (const pending of this.#toRequests(waiters)) pending.reject(new EraftError('ERAFT_OUTCOME_UNKNOWN', message));
  }

  /**
   * Removes and returns the proposal for the entry (`index`, `term`), if this replica proposed it. Earlier or
   * overwritten proposals fail with an unknown outcome.
   */
  #dequeue(index: number, term: number): ProposedEntry | undefined {
    let oldest = this.#proposed[0];
    while (oldest !== undefined && (oldest.index < index || (oldest.index === index && oldest.term !== term))) {
      this.#rejectOutcomeUnknown(oldest);
      this.#proposed.shift();
      oldest = this.#proposed[0];
    }
    return oldest?.index === index ? this.#proposed.shift() : undefined;
  }

  /**
   * Sends each waiter its result. To avoid a copy, the reply's frame header is written into `buffer` directly in front
   * of the result. It overwrites the result's prefix and the bytes before it, which are no longer needed.
   */
  #respondToEntry({ index, waiters, proposedAt }: ProposedEntry, results: ResultCursor): void {
    const { buffer, batchCount } = results;
    let entryMicros = 0;
    let slowestMicros = 0;
    let slowest = waiters[0];
    let answeredCount = 0;
    try {
      if (batchCount > waiters.length) throw new Error(`${batchCount} results for ${waiters.length} batches`);
      for (const waiter of waiters) {
        answeredCount++;
        if (!results.nextBatch()) {
          const message =
            'the batch was not applied: it is malformed, or follows a malformed batch in the same log entry';
          this.#toRequest(waiter).reject(new EraftError('ERAFT_BAD_REQUEST', message));
          continue;
        }
        entryMicros += results.batchMicros;
        if (results.batchMicros > slowestMicros) {
          slowestMicros = results.batchMicros;
          slowest = waiter;
        }
        const start = results.batchStart - FRAME_HEADER_BYTES;
        writeFrameHeader(buffer, start, FRAME.writeReply, waiter.group, waiter.requestId, /* deadlineMs */ 0);
        this.#reply(waiter, buffer.subarray(start, results.batchEnd));
      }
    } catch (error) {
      // The callback of this node's own write throws if it finds the storage engine failed. Nothing else holds the
      // remaining plain writes, but as requests they fail when the node stops.
      this.#toRequests(waiters.slice(answeredCount));
      throw error;
    }
    this.#deps.counters.commitSeconds.observe((this.#deps.clock.now() - proposedAt) / 1000);
    if (entryMicros >= SLOW_ENTRY_MICROS) this.#logSlowEntry(index, entryMicros, slowest, slowestMicros);
  }

  #reply(waiter: BatchWaiter, frame: Uint8Array): void {
    if (waiter instanceof PendingRequest) waiter.reply(frame);
    else {
      this.#releaseCharge(waiter);
      if (waiter.requester.alive) waiter.requester.reply(frame);
    }
  }

  /** Names the user whose batch took the largest part of the entry's time. */
  #logSlowEntry(index: number, entryMicros: number, slowest: BatchWaiter | undefined, batchMicros: number): void {
    const { clock, logger } = this.#deps;
    if (clock.now() - this.#lastSlowLogAt < SLOW_LOG_INTERVAL_MS) return;
    this.#lastSlowLogAt = clock.now();
    const user = slowest && userOf(slowest.requester);
    const times = { durationMs: Math.round(entryMicros / 1_000), slowestBatchMs: Math.round(batchMicros / 1_000) };
    const fields = { event: 'slow-entry', group: this.#replica.groupId, index, ...times, ...(user && { user }) };
    logger.warn('a log entry was slow to execute, and delayed the other writes of its shard', fields);
  }
}

/**
 * Collects the results of committed log entries from the state machine, which has one result queue for all groups.
 * Passes each result to its group's `LeaderWritePipeline`, which responds to the clients.
 */
export class ResultDispatcher {
  readonly #results: ResultCursor;
  /** The pipelines whose proposals wait for results, by group. */
  readonly #waiting = new Map<number, LeaderWritePipeline>();

  constructor(stateMachine: KvStateMachine) {
    this.#results = new ResultCursor(stateMachine);
  }

  markWaiting(group: number, pipeline: LeaderWritePipeline): void {
    this.#waiting.set(group, pipeline);
  }

  /**
   * Dispatches the available results.
   *
   * @param availableBytes - The size of the results that the storage engine has reported as ready. More may have
   *   arrived since, so the queue is also checked while a proposed entry may have been executed.
   */
  drain(availableBytes: number): void {
    const results = this.#results;
    while ((this.#expectsResults() || availableBytes > 0) && results.take())
      while (results.nextEntry()) this.#waiting.get(results.group)?.onResults(results);
  }

  /** Also forgets the pipelines that no longer wait. */
  #expectsResults(): boolean {
    for (const [group, pipeline] of this.#waiting) {
      if (pipeline.expectsResults) return true;
      if (!pipeline.hasPendingProposals) this.#waiting.delete(group);
    }
    return false;
  }
}

function diskFullError(replicaIds: readonly ReplicaId[]): EraftError | null {
  if (replicaIds.length === 0) return null;
  // The storage engine waits for descriptors as it does for space, but freeing space would not help.
  if (isOutOfDescriptors())
    return new EraftError('ERAFT_OVERLOADED', 'the leader has too many open files. Close some, or raise its ulimit -n');
  const fullNodes = replicaIds.map(nodeOf);
  const subject =
    fullNodes.length === 1 ? `the disk of node ${fullNodes[0]} is` : `the disks of nodes ${fullNodes.join(', ')} are`;
  return new EraftError(
    'ERAFT_DISK_FULL',
    `${subject} full, including the reserve for deletions. Remove other files, or enlarge the disk`,
  );
}

function overloadError(pool: Pool, pending: PendingRequest, frame: Uint8Array): EraftError | null {
  if (pending.fitsIn(pool, frame.length)) return null;
  return new EraftError(
    'ERAFT_OVERLOADED',
    `too many pending writes on this node (${pool.items} batches, ${pool.used} bytes). Retry later`,
  );
}
