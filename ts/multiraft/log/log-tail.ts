// The path of a record into the WAL. The leader seals it, or a follower receives and validates it. It is then staged
// until a `Ready` names its entry, submitted, and pending until the WAL reports it durable.

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { type BuildInfo, checkBuildNotTooOld } from '../../base/feature-level.js';
import { invariant } from '../../base/invariant.js';
import { confStateOf, decodeGroupConf } from '../../proto/group-conf.js';
import type { IncomingMessage } from '../../proto/peer-frames.js';
import { malformed } from '../../proto/table-reader.js';
import type { LogEntry, Message, ReplicaId } from '../../raft/messages.js';
import type { PersistMarker, Ready } from '../../raft/ready.js';
import {
  type GroupRecovery,
  type LogStore,
  RECORD_HEADER_BYTES,
  RECORD_INFO,
  RECORD_INFO_LENGTH,
  RECORD_KINDS,
} from '../../storage/index.js';
import type { ConfEntries } from '../membership/conf-entries.js';
import type { SplitTracker } from '../shards/splits.js';
import { type BufferPool, NO_BYTES, type PendingRecord, Slab } from './staging.js';
import type { WalBatch, WalWrite } from './wal-batch.js';

/** The revision of a group's first command. */
const FIRST_REVISION = 1;
/** The most that log time may advance from one record to the next. */
export const LOG_TIME_STEP_MS_MAX = 60_000;

const NO_RECORD_INFO = new Float64Array(0);
const KINDS: ReadonlySet<number> = new Set(Object.values(RECORD_KINDS));
/**
 * The largest allowed gap between the revisions of consecutive entries. Gaps have two causes. Restoring a cluster from
 * a backup skips 2^32 revisions. A transaction across several shards makes each of them skip past the revisions of the
 * others.
 */
export const REVISIONS_SKIPPED_MAX = 2 ** 33;

/** The end of a log. The next record must not have a lower log time or revision. */
export interface LogEnd {
  readonly index: number;
  readonly term: number;
  readonly time: number;
  readonly nextRevision: number;
}

interface StagedWrite extends WalWrite {
  readonly staged: readonly StagedRecord[];
}

/**
 * The end of a replica's log. Holds the records that were created or received in this turn. Also tracks the log time
 * and the revision, which never decrease from one record to the next.
 */
export class LogTail {
  /** The number that the WAL assigned to this group's last submission. The WAL reports durability in these numbers. */
  lastWalSeq = 0;
  /** This turn's records, which wait here to be submitted to the WAL. */
  readonly #stagingArea = new StagingArea();
  readonly #inboundAppends: InboundAppends;
  readonly #confEntries: ConfEntries;
  readonly #splits: SplitTracker;
  /** The write that `addToBatch` has prepared for the next `submit`. */
  #batchedWrite: StagedWrite | undefined;
  /** The last write of this turn that the WAL has accepted. */
  #submittedWrite: StagedWrite | undefined;
  readonly #log: LogStore;
  readonly #groupId: number;
  readonly #clock: LogClock;
  /** The index, term and log time of the last record, and the revision of the next command. */
  #end: LogEnd;
  /** Set by `raiseRevision` until the next record is sealed. Zero otherwise. */
  #revisionToExceed = 0;

  /** @param term - The term of the last entry in the log that was recovered from disk. */
  constructor(
    log: LogStore,
    clock: Clock,
    bufferPool: BufferPool,
    build: BuildInfo,
    confEntries: ConfEntries,
    splits: SplitTracker,
    { group, lastIndex, lastTime, nextRevision }: GroupRecovery,
    term: number,
  ) {
    this.#inboundAppends = new InboundAppends(log, this.#stagingArea, build, bufferPool);
    this.#confEntries = confEntries;
    this.#splits = splits;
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
    this.#splits.onLogTruncated(end.index);
    this.#confEntries.clear();
  }

  /** Returns the log time for the next record. The caller must pass it to `seal`. */
  advanceTime(): number {
    return this.#clock.next(this.#end.time);
  }

  skipTime(ms: number): void {
    this.#clock.skippedMs += ms;
  }

  /**
   * Makes the next record skip revisions, so that its first one exceeds `revision`. Cross-shard transactions require
   * this. If that takes more than `REVISIONS_SKIPPED_MAX` revisions, the record skips only that many and falls short.
   */
  raiseRevision(revision: number): void {
    this.#revisionToExceed = Math.max(this.#revisionToExceed, revision);
  }

  /**
   * Completes a record that this leader has created: writes its header and checksum, and stages it for
   * the WAL write. The record is at `[start, end)` of the buffer `slab`, and becomes the end of the log. `kind` is one
   * of `RECORD_KINDS`.
   */
  seal(
    entry: LogEntry,
    kind: number,
    { slab, start, end, commandCount }: PendingRecord,
    time = this.advanceTime(),
  ): void {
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
    this.#stagingArea.add({ entry, slab, start, end: sealedEnd, kind, time, nextRevision, from: 0 });
    this.#end = { index, term, time, nextRevision };
  }

  /** Validates and stages the records of a peer's message. See `InboundAppends.accept`. */
  receive(incoming: IncomingMessage, framePayload: Uint8Array, hasPrevEntry: boolean): Message {
    return this.#inboundAppends.accept(incoming, framePayload, this.#end, hasPrevEntry);
  }

  /** Lets the entries of `ready` share a submission with those of other groups. `submit(ready)` must follow. */
  addToBatch(ready: Ready, wal: WalBatch): void {
    this.#batchedWrite = this.#writeOf(ready);
    wal.add(this.#batchedWrite);
  }

  /**
   * Queues the write unless a batch has done so, without waiting for it to become durable. Returns false, and queues
   * nothing, if the WAL's queue is full.
   * @throws EraftError if the storage engine has failed.
   */
  submit(ready: Ready, wal: WalBatch): boolean {
    if (ready.persist === null) return true;
    const write = this.#batchedWrite ?? this.#writeOf(ready);
    this.#batchedWrite = undefined;
    invariant(
      write.hardState === ready.hardState && write.staged.length === ready.append.length,
      'a batched write must belong to the Ready that is submitted: group',
      this.#groupId,
    );
    if (write.walSeq === undefined) wal.submitAlone(write);
    if (write.walSeq === undefined) return false;
    invariant(
      write.walSeq >= this.lastWalSeq,
      "a group's writes must reach the WAL in order: sequence number, previous",
      write.walSeq,
      this.lastWalSeq,
    );
    this.lastWalSeq = write.walSeq;
    this.#submittedWrite = write;
    for (const record of write.staged) this.#onAppended(record);
    return true;
  }

  #writeOf({ hardState, append }: Ready): StagedWrite {
    // The Raft core's entries carry no bytes, so look up their encoded form (records).
    const staged = append.map((entry) => this.#find(entry));
    return { group: this.#groupId, hardState, records: contiguous(staged), walSeq: undefined, staged };
  }

  /** Returns the records of this turn's last write, if they are exactly those in the range. */
  submittedRecords(firstIndex: number, lastIndex: number): Uint8Array | undefined {
    const write = this.#submittedWrite;
    if (write === undefined || write.staged.length !== lastIndex - firstIndex + 1) return undefined;
    return write.staged[0]?.entry.index === firstIndex ? write.records : undefined;
  }

  /** Releases this turn's records. */
  endTurn(): void {
    this.#submittedWrite = undefined;
    this.#stagingArea.clear();
    this.#inboundAppends.clear();
  }

  /** Returns the record that was received or created for `entry` in this turn. */
  #find(entry: LogEntry): StagedRecord {
    const staged = this.#stagingArea.find(entry);
    if (staged === undefined) throw new Error(`no record is staged for entry ${entry.index} of term ${entry.term}`);
    return staged;
  }

  /** Moves the end of the log to a record, received or created here, that was submitted to the WAL. */
  #onAppended({ entry: { index, term }, kind, time, nextRevision, slab, start, end, from }: StagedRecord): void {
    // An append replaces any entries from `index` on, and one of those may have been a shard split.
    this.#splits.onLogTruncated(index - 1);
    if (from !== 0) this.#clock.start();
    this.#end = { index, term, time, nextRevision };
    const confPayload = kind === RECORD_KINDS.conf ? slab.bytes.subarray(start + RECORD_HEADER_BYTES, end) : null;
    this.#confEntries.onAppended(index, confPayload);
    if (kind === RECORD_KINDS.split) this.#splits.onSplitAppended(index);
  }
}

/**
 * Computes log time. A record's time is the previous record's time plus the monotonic time since this replica created
 * or received that record, capped at one minute. So log time continues through an election, never decreases, and never
 * runs faster than the replicas' monotonic clocks. No wall clock affects it.
 */
export class LogClock {
  /** Added to the time of the next record, without the limit of one step; see `ReplicaHandle.skipLogTime`. */
  skippedMs = 0;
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
    const time = previousTime + this.skippedMs + Math.min(elapsedMs, LOG_TIME_STEP_MS_MAX);
    this.#countedUntil += elapsedMs;
    this.skippedMs = 0;
    return time;
  }

  /** Like `next`, but does not advance the clock. */
  peek(previousTime: number): number {
    return previousTime + this.skippedMs + Math.min(this.#elapsedMs(), LOG_TIME_STEP_MS_MAX);
  }

  #elapsedMs(): number {
    return Math.max(0, Math.floor(this.#clock.now() - this.#countedUntil));
  }
}

/** The location of one entry's record, and the header fields that the Raft core does not track. */
export interface StagedRecord {
  readonly entry: LogEntry;
  readonly slab: Slab;
  readonly start: number;
  readonly end: number;
  /** The type of the entry, such as a no-op or a configuration. One of `RECORD_KINDS`. */
  readonly kind: number;
  readonly time: number;
  /**
   * One more than the revision of the record's last command. The commands of later records have at least this revision.
   */
  readonly nextRevision: number;
  /** The replica that sent the record, or zero if it was created here. */
  readonly from: ReplicaId;
  /** Another record of this turn with the same index. Set by `StagingArea`. */
  nextAtSameIndex?: StagedRecord | undefined;
}

/**
 * The records received or created in this turn, by index and term. The entries that the Raft core outputs for the WAL
 * carry no bytes, so their records are looked up here.
 *
 * Two records with the same index and term have the same bytes (the Log Matching property), so either may be returned.
 * Records that the Raft core rejected are never looked up, and are dropped at the end of the turn.
 */
export class StagingArea {
  #byIndex = new Map<number, StagedRecord>();

  add(staged: StagedRecord): void {
    const { index } = staged.entry;
    staged.nextAtSameIndex = this.#byIndex.get(index);
    this.#byIndex.set(index, staged);
  }

  find(entry: LogEntry): StagedRecord | undefined {
    let staged = this.#byIndex.get(entry.index);
    while (staged !== undefined && staged.entry.term !== entry.term) staged = staged.nextAtSameIndex;
    return staged;
  }

  clear(): void {
    // Use a new map, because V8 keeps the cleared entries of a long-lived `Map` alive (see ts/base/number-map.ts).
    if (this.#byIndex.size > 0) this.#byIndex = new Map();
  }
}

/** Returns the records as one contiguous range. Copies them only if they are not already adjacent in one slab. */
function contiguous(records: readonly StagedRecord[]): Uint8Array {
  const first = records[0];
  if (first === undefined) return NO_BYTES;
  let end = first.start;
  for (const { slab, start, end: recordEnd } of records) {
    if (slab !== first.slab || start !== end) return concatenate(records);
    end = recordEnd;
  }
  return first.slab.bytes.subarray(first.start, end);
}

function concatenate(records: readonly StagedRecord[]): Uint8Array {
  const parts = records.map((record) => record.slab.bytes.subarray(record.start, record.end));
  return Buffer.concat(parts);
}

/**
 * Handles the records of incoming appends. This class copies the records into a buffer that lasts until the end of the
 * event-loop turn, has the storage engine verify each one, and extracts the indexes, terms and sizes that the Raft core
 * needs.
 */
export class InboundAppends {
  /** The buffer that holds the records received in this turn. */
  readonly #slab: Slab;
  readonly #log: LogStore;
  /** Indexes this turn's records by entry, because the Raft core's entries carry no bytes. */
  readonly #stagingArea: StagingArea;
  /** Describes this version of eraft, to detect configurations that need a newer one. */
  readonly #build: BuildInfo;
  /** The header fields that the storage engine has decoded: `RECORD_INFO_LENGTH` numbers per record. */
  #recordInfo = NO_RECORD_INFO;

  constructor(log: LogStore, stagingArea: StagingArea, build: BuildInfo, bufferPool: BufferPool) {
    this.#slab = new Slab(bufferPool);
    this.#log = log;
    this.#stagingArea = stagingArea;
    this.#build = build;
  }

  /**
   * Returns the message to pass to the Raft core. Fills in `entries`, which is the same array as the message's entries.
   *
   * @param framePayload - This message's records are its bytes `[start, end)`.
   * @param logEnd - The end of the local log. Records that directly follow it must continue its time and revisions.
   * @param hasPrevEntry - True if the local log has the entry that precedes the records.
   * @throws EraftError `ERAFT_BAD_REQUEST` if the records do not match the message, or need a newer version of eraft.
   */
  accept(
    { message, entries, group, start, end }: IncomingMessage,
    framePayload: Uint8Array,
    logEnd: LogEnd,
    hasPrevEntry: boolean,
  ): Message {
    if (message.type !== 'append' || message.last === message.index) return message;
    const count = message.last - message.index;
    if (count > (end - start) / RECORD_HEADER_BYTES)
      throw malformed(`append claims ${count} records but has only ${end - start} bytes`);
    if (this.#recordInfo.length < count * RECORD_INFO_LENGTH)
      this.#recordInfo = new Float64Array(2 * count * RECORD_INFO_LENGTH);
    const offset = this.#slab.allocate(end - start);
    this.#slab.bytes.set(framePayload.subarray(start, end), offset);
    const validCount = this.#log.inspectRecords(
      this.#slab.bytes,
      offset,
      this.#slab.used,
      this.#recordInfo.subarray(0, count * RECORD_INFO_LENGTH),
    );
    if (validCount !== count) throw malformed(`append claims ${count} records but ${validCount} are valid`);
    const { index: prevIndex, logTerm: prevTerm } = message;
    // Each record must continue the time and revisions of its predecessor. Those of the first predecessor are known
    // exactly only if it ends the log or arrived in this turn. Otherwise only bounds are known. The lookup is by index
    // and term, so `bytes` is a placeholder.
    const prevRecord =
      prevIndex === logEnd.index && prevTerm === logEnd.term
        ? logEnd
        : this.#stagingArea.find({ index: prevIndex, term: prevTerm, bytes: 0 });
    let prevLowerBound: LogEnd = {
      index: prevIndex,
      term: prevTerm,
      time: prevRecord?.time ?? 0,
      nextRevision: prevRecord?.nextRevision ?? 0,
    };
    // If the preceding record is earlier in the local log, its time and revision are at most those of the log's end.
    let prevUpperBound = prevRecord === undefined && hasPrevEntry && prevIndex < logEnd.index ? logEnd : prevLowerBound;
    let position = offset;
    for (let i = 0; i < count; i++) {
      const record = this.#validateRecord(i, group, message.term, prevLowerBound, prevUpperBound);
      const { index, term, kind, bytes, time, nextRevision } = record;
      const entry: LogEntry =
        kind === RECORD_KINDS.conf ? this.#decodeConfEntry(index, term, position, bytes) : { index, term, bytes };
      entries.push(entry);
      this.#stagingArea.add({
        entry,
        slab: this.#slab,
        start: position,
        end: position + bytes,
        kind,
        time,
        nextRevision,
        from: message.from,
      });
      position += bytes;
      prevLowerBound = record;
      prevUpperBound = record;
    }
    return message;
  }

  /**
   * Validates inspected record `i` against its predecessor. The predecessor's time and revision are known to lie
   * between those of `lowerBound` and `upperBound`; zero means that the bound is unknown.
   */
  #validateRecord(
    i: number,
    groupId: number,
    leaderTerm: number,
    lowerBound: LogEnd,
    upperBound: LogEnd,
  ): LogEnd & { kind: number; bytes: number } {
    const field = (fieldOffset: number): number => this.#recordInfo[i * RECORD_INFO_LENGTH + fieldOffset] ?? 0;
    const record = {
      index: field(RECORD_INFO.index),
      term: field(RECORD_INFO.term),
      time: field(RECORD_INFO.time),
      nextRevision: field(RECORD_INFO.firstRevision) + field(RECORD_INFO.count),
      kind: field(RECORD_INFO.kind),
      bytes: field(RECORD_INFO.bytes),
    };
    const label = () => `record ${record.index} of term ${record.term}`;
    if (field(RECORD_INFO.group) !== groupId)
      throw malformed(`${label()} belongs to group ${field(RECORD_INFO.group)}, not ${groupId}`);
    if (record.index !== lowerBound.index + 1) throw malformed(`${label()} does not follow index ${lowerBound.index}`);
    if (record.term < lowerBound.term || record.term > leaderTerm)
      throw malformed(`${label()} follows a record of term ${lowerBound.term} in an append of term ${leaderTerm}`);
    if (!KINDS.has(record.kind))
      throw malformed(`${label()} has kind ${record.kind}, which this version of eraft does not support`);
    const { time, nextRevision } = upperBound;
    if (record.time < lowerBound.time || (time > 0 && record.time - time > LOG_TIME_STEP_MS_MAX))
      throw malformed(`${label()} has log time ${record.time}, which cannot follow ${time}`);
    const firstRevision = field(RECORD_INFO.firstRevision);
    if (
      firstRevision < lowerBound.nextRevision ||
      (nextRevision > 0 && firstRevision - nextRevision > REVISIONS_SKIPPED_MAX)
    )
      throw malformed(`${label()} starts at revision ${firstRevision}, but the next revision is ${nextRevision}`);
    return record;
  }

  /** Decodes a configuration on receipt, because an invalid one that got committed would fail every replica. */
  #decodeConfEntry(index: number, term: number, start: number, bytes: number): LogEntry {
    const payload = this.#slab.bytes.subarray(start + RECORD_HEADER_BYTES, start + bytes);
    const conf = decodeGroupConf(payload);
    const versionError = checkBuildNotTooOld(conf.level, this.#build);
    if (versionError !== undefined) throw new EraftError('ERAFT_BAD_REQUEST', versionError);
    return { index, term, bytes, conf: confStateOf(conf) };
  }

  clear(): void {
    this.#slab.clear();
  }
}

/**
 * A WAL write that is not durable yet. An item without `persist` is *message-only*: it writes nothing, and only holds
 * its messages back until the earlier writes are durable.
 */
export interface PendingWrite {
  /**
   * The sequence number that the WAL assigned to the write. For a message-only item, that of the last write before it.
   */
  readonly walSeq: number;
  /** Passed to `RaftNode.onDurable` once the write is durable. Null for a message-only item. */
  readonly persist: PersistMarker | null;
  /** The Raft messages to send once the write is durable. */
  readonly messages: readonly Message[];
  readonly submittedAt: number;
}

/** At this queue length, new message-only items are dropped. This bounds memory while the disk is stalled. */
const QUEUE_LENGTH_MAX = 4_096;

/** A replica's WAL writes that are not durable yet, in submission order. */
export class PendingWrites {
  readonly #queue: PendingWrite[] = [];

  get isEmpty(): boolean {
    return this.#queue.length === 0;
  }

  /** True if no write is outstanding. Message-only items may still be queued. */
  get allDurable(): boolean {
    return this.#queue.every(({ persist }) => persist === null);
  }

  /** Returns how long the oldest write has been waiting for the disk, or zero if there is none. */
  pendingMs(now: number): number {
    const oldest = this.#queue.find(({ persist }) => persist !== null);
    return oldest === undefined ? 0 : now - oldest.submittedAt;
  }

  add(write: PendingWrite): void {
    const { persist, messages } = write;
    if (persist !== null || (messages.length > 0 && this.#queue.length < QUEUE_LENGTH_MAX)) {
      this.#queue.push(write);
    } // otherwise the messages are dropped, which Raft tolerates
  }

  /** Returns whether `confirm(durableSeq)` would remove an item. */
  hasCompleted(durableSeq: number): boolean {
    return (this.#queue[0]?.walSeq ?? Number.POSITIVE_INFINITY) <= durableSeq;
  }

  /** Given that the WAL is durable up to `durableSeq`, removes the completed items and calls `onDurable` for each. */
  confirm(durableSeq: number, onDurable: (write: PendingWrite) => void): void {
    for (;;) {
      const first = this.#queue[0];
      if (first === undefined || first.walSeq > durableSeq) return;
      this.#queue.shift();
      onDurable(first);
    }
  }
}
