import { EraftError, errorCodeOf } from '../base/errors.js';
import { isUnhealthy } from '../host/disk-health.js';
import type { RaftDriver } from '../host/group.js';
import type { PendingRecord } from '../host/log/proposals.js';
import { FRAME, FRAME_HEADER_BYTES, writeFrameHeader } from '../proto/frame.js';
import { u32At } from '../proto/integers.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { ReplicaId } from '../raft/messages.js';
import type { KvContext } from './context.js';
import type { Gauge, Pending } from './pending.js';
import type { Meter } from './splitting/meter.js';

const BATCH_PREFIX_BYTES = 8; // a u32 length and four zero bytes

/** The write budgets, which all groups of a node share. */
export interface WriteGauges {
  readonly proposals: Gauge;
  /**
   * The budget for two-phase commit steps, which are bounded by the client batches that cause them. It is separate from
   * the proposal budget: with one shared budget, waiting batches could starve the steps that unblock them.
   */
  readonly loanSteps: Gauge;
}

/** A log entry that this replica proposed, and the requests that wait for its results. */
interface Proposed {
  readonly index: number;
  readonly term: number;
  readonly waiters: readonly Pending[];
  readonly since: number;
}

/**
 * The write path on a leader. Batches are validated, collected into this turn's log entry and proposed. Responses are
 * sent once the entry has been executed.
 *
 * Results are matched by index and term, never by index alone. A leader that loses and regains leadership may find
 * another leader's entry at an index where it had proposed its own.
 */
export class Writes {
  readonly #gauges: WriteGauges;
  readonly #meter: Meter;
  readonly #context: KvContext;
  readonly #group: RaftDriver<Pending>;
  #proposed: (Proposed | undefined)[] = [];
  #head = 0; // earlier slots of `#proposed` are completed, and are trimmed periodically

  constructor(context: KvContext, group: RaftDriver<Pending>, gauges: WriteGauges, meter: Meter) {
    this.#meter = meter;
    this.#context = context;
    this.#group = group;
    this.#gauges = gauges;
  }

  /**
   * Adds a write frame to this turn's proposal. Returns false if it rejected the request. `frame` is valid only during
   * the call.
   */
  take(frame: Uint8Array, pending: Pending): boolean {
    const commands = this.admit(frame, pending, pending.isOfLoan ? this.#gauges.loanSteps : this.#gauges.proposals);
    if (commands === 0) return false;
    pending.fate = 'in-doubt';
    this.#group.proposals.add(frame, FRAME_HEADER_BYTES, frame.length, commands, pending);
    this.#context.counters.proposedBatches++;
    this.#meter.onWrite(frame, pending.isOfLoan ? 0 : commands);
    this.#group.onCommandsAdded();
    return true;
  }

  /**
   * Validates a write, and charges it to `budget`. Returns its number of commands, or zero if it rejected the request.
   */
  admit(frame: Uint8Array, pending: Pending, gauge: Gauge): number {
    const refusal = whyNoRoom(this.#group.raft.roomless) ?? whyTooMuch(gauge, frame);
    if (refusal !== null) {
      this.#context.reject(pending, refusal);
      return 0;
    }
    const commands = this.#context.log.verifyBatch(frame, FRAME_HEADER_BYTES, frame.length);
    if (commands <= 0) {
      const code = errorCodeOf(-commands) ?? 'ERAFT_BAD_REQUEST';
      this.#context.reject(pending, new EraftError(code, 'the leader rejected the write batch as invalid'));
      return 0;
    }
    pending.charge(gauge, frame.length);
    return commands;
  }

  onProposed(index: number, term: number, record: PendingRecord<Pending>): void {
    const { counters, clock } = this.#context;
    counters.proposals++;
    counters.proposedCommands += record.commands;
    counters.proposedBytes += record.end - record.start;
    counters.batchCommands.observe(record.commands);
    this.#proposed.push({ index, term, waiters: record.waiters, since: clock.now() });
  }

  onNotProposed(record: PendingRecord<Pending>, why: 'not-leader' | 'uncommitted-limit'): void {
    for (const pending of record.waiters) {
      if (why === 'not-leader') this.#context.notLeader(pending);
      else
        this.#context.reject(
          pending,
          new EraftError(
            'ERAFT_OVERLOADED',
            'too many writes are waiting to be committed by a quorum. Retry later',
          ),
        );
    }
  }

  /** True if a proposed entry is still waiting for its results. */
  get waits(): boolean {
    return this.#head < this.#proposed.length;
  }

  /**
   * Returns whether a request is waiting for an entry in the index range (`from`, `to`]. Earlier proposals are skipped,
   * because the apply thread may still be working on them.
   */
  wantsResults(from: number, to: number): boolean {
    for (let i = this.#head; i < this.#proposed.length; i++) {
      const { index } = this.#proposed[i] ?? { index: 0 };
      if (index > from) return index <= to;
    }
    return false;
  }

  /**
   * Called when the entry (`index`, `term`) has been executed. `buffer` holds `batches` results, beginning at `start`.
   */
  onResults(index: number, term: number, slab: Uint8Array, start: number, batches: number): void {
    const proposed = this.#take(index, term);
    if (proposed !== undefined) this.#answerRecord(proposed, slab, start, batches);
  }

  /**
   * Fails the proposals of an earlier leadership with an unknown outcome, because this replica may not learn in time
   * whether they commit. Proposals that are already committed and locally durable are kept: they will be applied here
   * under any leader, unless the disk is unhealthy.
   */
  lose(leads: boolean, term: number): void {
    const { raft } = this.#group;
    const certain = isUnhealthy(raft.health) ? 0 : Math.min(raft.commit, raft.durableIndex);
    const kept: Proposed[] = [];
    for (let i = this.#head; i < this.#proposed.length; i++) {
      const proposed = this.#proposed[i];
      if (proposed === undefined) continue;
      const { index, term: proposedIn } = proposed;
      if (leads && proposedIn === term) kept.push(proposed);
      else if (index <= certain && raft.termAt(index) === proposedIn) kept.push(proposed);
      else this.#doubt(proposed);
    }
    this.#proposed = kept;
    this.#head = 0;
  }

  failAll(error: (inDoubt: boolean) => EraftError): void {
    for (const proposed of this.#proposed) for (const pending of proposed?.waiters ?? []) pending.fail(error(true));
    this.#proposed = [];
    this.#head = 0;
    for (const { waiters } of this.#group.proposals.abandon()) {
      for (const pending of waiters) pending.fail(error(false));
    }
  }

  #doubt({ waiters }: Proposed): void {
    const message = 'leadership was lost while the write was in progress. The write may have been applied';
    for (const pending of waiters) this.#context.reject(pending, new EraftError('ERAFT_OUTCOME_UNKNOWN', message));
  }

  /**
   * Removes and returns the proposal for the entry (`index`, `term`), if this replica proposed it. Earlier or
   * overwritten proposals fail with an unknown outcome.
   */
  #take(index: number, term: number): Proposed | undefined {
    let first = this.#proposed[this.#head];
    while (first !== undefined && (first.index < index || (first.index === index && first.term !== term))) {
      this.#doubt(first);
      this.#proposed[this.#head++] = undefined;
      first = this.#proposed[this.#head];
    }
    if (first === undefined || first.index !== index) return undefined;
    this.#proposed[this.#head++] = undefined;
    if (this.#head > 1024 && this.#head * 2 > this.#proposed.length) {
      this.#proposed = this.#proposed.slice(this.#head);
      this.#head = 0;
    }
    return first;
  }

  /**
   * Sends each waiter its result. Each frame header is written in place, over the already consumed bytes before the
   * ResultBatch.
   */
  #answerRecord({ waiters, since }: Proposed, slab: Uint8Array, start: number, batches: number): void {
    if (batches > waiters.length) throw new Error(`${batches} results for ${waiters.length} batches`);
    let at = start;
    let answered = 0;
    for (const pending of waiters) {
      if (answered++ >= batches) {
        const message = 'the batch was not applied: it is malformed, or follows a malformed batch in the same log entry';
        this.#context.reject(pending, new EraftError('ERAFT_BAD_REQUEST', message));
        continue;
      }
      const length = u32At(slab, at);
      const from = at + BATCH_PREFIX_BYTES;
      writeFrameHeader(slab, from - FRAME_HEADER_BYTES, FRAME.writeReply, pending.group, pending.request, 0);
      pending.reply(slab.subarray(from - FRAME_HEADER_BYTES, from + length));
      at = from + Math.ceil(length / 8) * 8;
    }
    this.#context.counters.commitSeconds.observe((this.#context.clock.now() - since) / 1000);
  }
}

function whyNoRoom(replicas: readonly ReplicaId[]): EraftError | null {
  if (replicas.length === 0) return null;
  const full = replicas.map(nodeOf);
  const where =
    full.length === 1 ? `the disk of node ${full[0]} is` : `the disks of nodes ${full.join(', ')} are`;
  return new EraftError('ERAFT_DISK_FULL', `${where} full. Writes are rejected until disk space is freed`);
}

function whyTooMuch(gauge: Gauge, frame: Uint8Array): EraftError | null {
  if (gauge.admits(frame.length)) return null;
  const { frames, bytes } = gauge;
  return new EraftError(
    'ERAFT_OVERLOADED',
    `too many pending writes on this node (${frames} batches, ${bytes} bytes). Retry later`,
  );
}
