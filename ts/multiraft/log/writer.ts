import { EraftError } from '../../base/errors.js';
import type { Message } from '../../raft/messages.js';
import type { PersistMarker, Ready } from '../../raft/ready.js';
import { type LogStore, RECORD_KINDS } from '../../storage/index.js';
import type { ConfEntries } from '../membership/conf-entries.js';
import type { SplitTracker } from '../shards/splits.js';
import type { LogTail } from './log-tail.js';
import { contiguous } from './staging.js';

/** The storage engine takes an array of hard states and their count. This array is passed when the count is zero. */
const NO_HARD_STATE = new Float64Array(4);

/**
 * Submits the hard state and entries of one Raft group's `Ready` to the WAL, and reports the new entries to the objects
 * that track the log's contents.
 */
export class LogWriter {
  /** The number that the WAL assigned to this group's last submission. The WAL reports durability in these numbers. */
  lastWalSeq = 0;
  readonly #groupId: number;
  readonly #log: LogStore;
  /** Knows the last entry of the log, and holds the encoded entries that are waiting to be submitted. */
  readonly #logTail: LogTail;
  /** Tracks the log's membership configuration entries. */
  readonly #confEntries: ConfEntries;
  /** Tracks the log's shard split entries. */
  readonly #splits: SplitTracker;
  /** Group id, term, vote and commit index, in the layout that the storage engine expects. */
  readonly #hardState = new Float64Array(4);

  constructor(groupId: number, log: LogStore, logTail: LogTail, confEntries: ConfEntries, splits: SplitTracker) {
    this.#groupId = groupId;
    this.#log = log;
    this.#logTail = logTail;
    this.#confEntries = confEntries;
    this.#splits = splits;
  }

  /**
   * Queues the write, without waiting for it to become durable. Returns false, and queues nothing, if the WAL's queue
   * is full.
   * @throws EraftError if the storage engine has failed.
   */
  submit({ persist, hardState, append }: Ready): boolean {
    // `persist` is null if the `Ready` has nothing to write.
    if (persist === null) return true;
    // The Raft core's entries carry no bytes, so look up their encoded form (records).
    const records = append.map((entry) => this.#logTail.find(entry));
    if (hardState !== null) this.#hardState.set([this.#groupId, hardState.term, hardState.vote, hardState.commit]);
    // The storage engine takes all records as one range of bytes.
    const range = contiguous(records);
    try {
      const hardStates = hardState === null ? NO_HARD_STATE : this.#hardState;
      const hardStateCount = hardState === null ? 0 : 1;
      this.lastWalSeq = this.#log.submit(range.bytes, range.start, range.end, hardStates, hardStateCount);
    } catch (error) {
      if (EraftError.is(error) && error.code === 'ERAFT_OVERLOADED') return false;
      throw error;
    }
    for (const record of records) {
      const { index } = record.entry;
      // An append replaces any entries from `index` on. One of those may have been a shard split, so report that the
      // log ended at `index - 1` before this append.
      this.#splits.onLogTruncated(index - 1);
      const confPayload = this.#logTail.onAppended(record); // null unless the entry is a membership configuration
      this.#confEntries.onAppended(index, confPayload);
      if (record.kind === RECORD_KINDS.split) this.#splits.onSplitAppended(index);
    }
    return true;
  }
}

/**
 * A write to the write-ahead log (WAL) that is not durable yet. An item without `persist` is *message-only*: it writes
 * nothing, and only holds its messages back until the earlier writes are durable.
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
