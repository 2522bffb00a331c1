import type { Lookup, VerifiedBatch } from './outcomes.js';

/** The size of a record's header, which precedes its payload. */
export const RECORD_HEADER_BYTES = 56;
/** The kinds of log entry: a new leader's empty entry, client commands, a membership change and a shard split. */
export const RECORD_KINDS = { noop: 1, commands: 2, conf: 3, split: 4 } as const;
/** The number of array elements that `inspectRecords` writes per record. */
export const RECORD_INFO_LENGTH = 8;
/**
 * The offset of each field among the elements of one record. `bytes` is the record's size; `sealRecord` describes the
 * others.
 */
export const RECORD_INFO = {
  index: 0,
  term: 1,
  time: 2,
  firstRevision: 3,
  count: 4,
  bytes: 5,
  kind: 6,
  group: 7,
} as const;

/**
 * The WAL that all Raft groups of a node share. The submissions of one event-loop turn normally share one fsync; see
 * `StorageTuning.frameBytesMax` for the limit.
 *
 * Buffers are only borrowed for the duration of a call. No method blocks on disk I/O.
 */
export interface LogStore {
  /**
   * Verifies the encoded batch of client commands in bytes[start..end).
   *
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST`, or the code of the limit that the batch exceeds.
   */
  verifyBatch(bytes: Uint8Array, start: number, end: number): VerifiedBatch;
  /**
   * Finishes a record in place: writes its header and checksum to the RECORD_HEADER_BYTES at `start`, and pads the
   * payload with zeros to a multiple of 8 bytes. Returns the end offset of the record.
   *
   * @param kind - A value of `RECORD_KINDS`.
   * @param time - The log time in milliseconds.
   * @param firstRevision - The revision of the entry's first command.
   * @param count - The number of commands in the entry.
   */
  sealRecord(
    buffer: Uint8Array,
    start: number,
    payloadEnd: number,
    kind: number,
    group: number,
    index: number,
    term: number,
    time: number,
    firstRevision: number,
    count: number,
  ): number;
  /**
   * Verifies the records in buffer[start..end), including checksums, and writes RECORD_INFO_LENGTH numbers per record
   * to `out`. Returns the number of records.
   *
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if a record is invalid, or `out` is too small.
   */
  inspectRecords(buffer: Uint8Array, start: number, end: number, out: Float64Array): number;
  /**
   * Copies hard states and sealed records into the write queue as one unit, with the hard states first. If the first
   * record's index is already in the log, the log is truncated from that index. The write begins with `startWrite`.
   *
   * @param hardStates - Four numbers per hard state: group, term, vote and commit.
   * @returns The WAL sequence number. The submission is durable once `StorageProgress.durableSeq` reaches it.
   * @throws {@link EraftError} `ERAFT_OVERLOADED` (only if there are records; nothing is queued), `ERAFT_FAILED`,
   *   `ERAFT_CLOSED` or `ERAFT_BAD_REQUEST`.
   */
  submit(buffer: Uint8Array, start: number, end: number, hardStates: Float64Array, hardStateCount: number): number;
  /**
   * Wakes the WAL thread to write the queued submissions. It is separate from `submit` so that the caller can send its
   * messages to peers first: on a machine with few cores, the woken thread preempts the caller.
   */
  startWrite(): void;
  /**
   * Queues a write of the group's encoded Raft configuration `conf`, as of log index `index`. Returns the WAL sequence
   * number.
   */
  saveConf(group: number, index: number, conf: Uint8Array): number;
  /**
   * Copies the records with indexes in [from, to] from the in-memory tail of the log to `out` at `outStart`. Copies
   * only whole records and at most `maxBytes`, but at least one record.
   *
   * @returns `written` with the number of bytes, `tooSmall` if `out` needs more space, or `miss` if `from` is not in
   *   memory, in which case use `fetch`. Never `absent`.
   */
  readTail(group: number, from: number, to: number, maxBytes: number, out: Uint8Array, outStart: number): Lookup;
  /**
   * Like `readTail`, but reads from disk and verifies checksums. The records arrive through `Storage.takeResponses`,
   * labeled with `tag`, a request id that the caller chooses.
   */
  fetch(group: number, from: number, to: number, maxBytes: number, tag: number): void;
  /**
   * Allows the entries up to `index` to be discarded. Entries whose effects the state machine has not yet flushed to
   * disk are kept regardless, because a restart must replay them (safety rule 5 in docs/internals/safety-rules.md).
   */
  compact(group: number, index: number): void;
  /**
   * Returns the index before the first entry in the log. It lags behind `compact`, because only whole WAL segment files
   * are deleted.
   */
  compactedIndex(group: number): number;
}
