import type { Clock } from '../../base/clock.js';
import type { Entry } from '../../raft/messages.js';
import { type GroupRecovery, type LogStore, RECORD_HEADER_BYTES, RECORD_KINDS } from '../../storage/index.js';
import { LOG_TIME_STEP_MS_MAX, type LogEnd, REVISIONS_SKIPPED_MAX } from './inbound.js';
import type { PendingRecord } from './proposals.js';
import { type StagedRecord, StagingArea } from './staging.js';

/** The revision of a group's first command. */
const FIRST_REVISION = 1;

/**
 * The end of a replica's log. Holds the records (encoded entries) that were created or received in this turn (one
 * iteration of the event loop). Also tracks two values that never decrease from one record to the next: the log time, a
 * clock that the leader stores in each record, and the revision, a number that increases with each command.
 */
export class LogTail {
  /** This turn's records, which wait here to be submitted to the WAL. */
  readonly stagingArea = new StagingArea();
  readonly #log: LogStore;
  readonly #groupId: number;
  readonly #clock: LogClock;
  /** The index, term and log time of the last record, and the revision of the next command. */
  #end: LogEnd;
  /** Set by `raiseRevision` until the next record is sealed. Zero otherwise. */
  #revisionToExceed = 0;

  /** @param term - The term of the last entry in the log that was recovered from disk. */
  constructor(log: LogStore, clock: Clock, { group, lastIndex, lastTime, nextRevision }: GroupRecovery, term: number) {
    this.#log = log;
    this.#groupId = group;
    this.#clock = new LogClock(clock);
    // For an empty log, `nextRevision` is 0. No command may get that revision, because it means "no such key" and "no
    // session".
    this.#end = { index: lastIndex, term, time: lastTime, nextRevision: Math.max(FIRST_REVISION, nextRevision) };
  }

  get end(): LogEnd {
    return this.#end;
  }

  /** The log time of the last record, and the time that this leader would give a new record now. */
  get time(): { readonly last: number; readonly now: number } {
    return { last: this.#end.time, now: this.#clock.peek(this.#end.time) };
  }

  /** Called after a snapshot has replaced the state machine and the log. */
  resetTo(end: LogEnd): void {
    this.#end = end;
    this.#clock.start();
  }

  /** Returns the log time for the next record. The caller must pass it to `seal`. */
  advanceTime(): number {
    return this.#clock.next(this.#end.time);
  }

  /**
   * Makes the next record skip revisions, so that its first one exceeds `revision`. Cross-shard transactions require
   * this. If that takes more than `REVISIONS_SKIPPED_MAX` revisions, the record skips only that many and falls short.
   */
  raiseRevision(revision: number): void {
    this.#revisionToExceed = Math.max(this.#revisionToExceed, revision);
  }

  /**
   * Completes a record that this leader has created: writes its header and checksum, and keeps it in `stagingArea` for
   * the WAL write. The record is at `[start, end)` of the buffer `slab`, and becomes the end of the log. `kind` is one
   * of `RECORD_KINDS`.
   */
  seal(entry: Entry, kind: number, { slab, start, end, commandCount }: PendingRecord, time = this.advanceTime()): void {
    const { index, term } = entry;
    const skipped = Math.min(Math.max(0, this.#revisionToExceed + 1 - this.#end.nextRevision), REVISIONS_SKIPPED_MAX);
    const firstRevision = this.#end.nextRevision + skipped;
    this.#revisionToExceed = 0;
    const groupId = this.#groupId;
    const sealedEnd = this.#log.sealRecord(
      slab.bytes,
      start,
      end,
      kind,
      groupId,
      index,
      term,
      time,
      firstRevision,
      commandCount,
    );
    const nextRevision = firstRevision + commandCount;
    // `from` is the replica that sent the record. Zero means that it was created here.
    this.stagingArea.add({ entry, slab, start, end: sealedEnd, kind, time, nextRevision, from: 0 });
    this.#end = { index, term, time, nextRevision };
  }

  /** Returns the record that was received or created for `entry` in this turn. */
  find(entry: Entry): StagedRecord {
    const staged = this.stagingArea.find(entry);
    if (staged === undefined) throw new Error(`no record is staged for entry ${entry.index} of term ${entry.term}`);
    return staged;
  }

  /**
   * Called when a record, received or created here, was submitted to the WAL. Moves the end of the log to it. Returns
   * its payload if it is a membership configuration, and null otherwise.
   */
  onAppended({ entry, kind, time, nextRevision, slab, start, end, from }: StagedRecord): Uint8Array | null {
    if (from !== 0) this.#clock.start();
    const { index, term } = entry;
    this.#end = { index, term, time, nextRevision };
    return kind === RECORD_KINDS.conf ? slab.bytes.subarray(start + RECORD_HEADER_BYTES, end) : null;
  }
}

/**
 * Computes log time, a clock that is stored in every log record so that all replicas agree on it. A record's time is
 * the previous record's time plus the monotonic time since this replica created or received that record, capped at one
 * minute. So log time continues through an election, never decreases, and never runs faster than the replicas'
 * monotonic clocks. No wall clock affects it.
 */
export class LogClock {
  readonly #clock: Clock;
  /** The reading of `clock` up to which elapsed time has been added to log time. */
  #countedUntil: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#countedUntil = clock.now();
  }

  /** Called when another replica's record has become the end of the log. Earlier time is not counted. */
  start(): void {
    this.#countedUntil = this.#clock.now();
  }

  /** Returns the log time of the next record in whole milliseconds, and advances the clock. */
  next(previousTime: number): number {
    const elapsedMs = this.#elapsedMs();
    this.#countedUntil += elapsedMs;
    return previousTime + Math.min(elapsedMs, LOG_TIME_STEP_MS_MAX);
  }

  /** Like `next`, but does not advance the clock. */
  peek(previousTime: number): number {
    return previousTime + Math.min(this.#elapsedMs(), LOG_TIME_STEP_MS_MAX);
  }

  #elapsedMs(): number {
    return Math.max(0, Math.floor(this.#clock.now() - this.#countedUntil));
  }
}
