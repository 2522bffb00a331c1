// A model of one replica's log on disk, built from its submissions to the write-ahead log (WAL) and from durability
// notifications. After a crash, the disk must have everything that was reported durable, and may have any prefix of the
// pending submissions. The invariants check recovery and messages against this model.
import { RECORD_HEADER_BYTES, RECORD_KINDS } from '../../ts/storage/index.js';
import { decodeSplit } from '../support/split-record.js';
import { hex } from './shard-range.js';

/** Identifies a log entry. Entries with equal headers have the same bytes, because the header includes a checksum. */
export interface EntryHeader {
  readonly index: number;
  readonly term: number;
  readonly kind: number;
  /** The revision of the entry's first command. Revisions number a shard's commands consecutively. */
  readonly firstRevision: number;
  /** The number of commands in the entry. */
  readonly count: number;
  readonly crc: number;
  /** Set only for an entry that splits the shard, which creates a child group for the upper keys. */
  readonly split?: SplitInfo;
}

/** The child group of a split, and its first key in hex. */
export interface SplitInfo {
  readonly group: number;
  readonly key: string;
}

export interface HardState {
  readonly term: number;
  readonly vote: number;
  readonly commit: number;
}

/** One write to the WAL. `walSequence` numbers the writes, and `hardState` is null if the write has none. */
export interface WalSubmission {
  readonly walSequence: number;
  readonly hardState: HardState | null;
  readonly headers: readonly EntryHeader[];
  /**
   * The ids of the client batches in the entries, as `session/sequence`. A batch is a list of commands that a client
   * sends together. The client's session numbers its batches, so that retries are applied once.
   */
  readonly batches: readonly string[];
}

/** The log state that recovery found at startup. */
export interface RecoveredLog extends HardState {
  readonly lastIndex: number;
  /**
   * The terms of the log, as a flat list: the first index of a term, that term, the first index of the next, and so on.
   */
  readonly termRuns: Float64Array;
  readonly compactedIndex: number;
  readonly compactedTerm: number;
}

const EMPTY_HARD_STATE: HardState = { term: 0, vote: 0, commit: 0 };

/**
 * Parses the headers of the records (encoded log entries) in `records[start..end)`. The offsets are those of
 * docs/internals/log-format.md, "Records". Payloads are padded to a multiple of 8 bytes.
 */
export function readEntryHeaders(records: Uint8Array, start: number, end: number): EntryHeader[] {
  const view = new DataView(records.buffer, records.byteOffset, records.byteLength);
  const u64 = (offset: number): number =>
    view.getUint32(offset, true) + view.getUint32(offset + 4, true) * 0x1_0000_0000;
  const headers: EntryHeader[] = [];
  for (let offset = start; offset < end;) {
    const kind = view.getUint8(offset + 9);
    const payloadOffset = offset + RECORD_HEADER_BYTES;
    const payloadEnd = payloadOffset + view.getUint32(offset + 4, true);
    headers.push({
      ...(kind === RECORD_KINDS.split ? { split: readSplitInfo(records.subarray(payloadOffset, payloadEnd)) } : {}),
      crc: view.getUint32(offset, true),
      kind,
      index: u64(offset + 16),
      term: u64(offset + 24),
      firstRevision: u64(offset + 40),
      count: view.getUint32(offset + 48, true),
    });
    offset = payloadOffset + Math.ceil((payloadEnd - payloadOffset) / 8) * 8;
  }
  return headers;
}

function readSplitInfo(payload: Uint8Array): SplitInfo {
  const { group, key } = decodeSplit(payload);
  return { group, key: hex(key) };
}

const COMMANDS_RECORD_KIND = 2;
/** Byte offsets in the body of a batch. */
const SESSION_OFFSET = 24;
const SEQUENCE_OFFSET = 32;

/**
 * Returns the ids of the batches in these records, except for batches without a session. A record's payload is a series
 * of batches. Each has an 8-byte prefix, whose first four bytes are the length of the body that follows.
 */
export function readBatchIds(records: Uint8Array, start: number, end: number): string[] {
  const view = new DataView(records.buffer, records.byteOffset, records.byteLength);
  const u64 = (offset: number): number =>
    view.getUint32(offset, true) + view.getUint32(offset + 4, true) * 0x1_0000_0000;
  const batches: string[] = [];
  for (let offset = start; offset < end;) {
    const recordEnd = offset + RECORD_HEADER_BYTES + Math.ceil(view.getUint32(offset + 4, true) / 8) * 8;
    const isCommands = view.getUint8(offset + 9) === COMMANDS_RECORD_KIND;
    for (let batchOffset = offset + RECORD_HEADER_BYTES; isCommands && batchOffset < recordEnd;) {
      const bodyOffset = batchOffset + 8;
      const session = u64(bodyOffset + SESSION_OFFSET);
      if (session !== 0) batches.push(batchId(session, u64(bodyOffset + SEQUENCE_OFFSET)));
      batchOffset = bodyOffset + Math.ceil(view.getUint32(batchOffset, true) / 8) * 8;
    }
    offset = recordEnd;
  }
  return batches;
}

/** Returns the id of a batch within its group. */
export function batchId(session: number, sequence: number): string {
  return `${session}/${sequence}`;
}

export class DiskImage {
  /** The submitted log, durable or not. The entry with log index i is at position i - 1. Compacted entries are kept. */
  log: EntryHeader[] = [];
  hardState: HardState = EMPTY_HARD_STATE;
  /** The durable log, in the same layout as `log`. */
  durable: EntryHeader[] = [];
  durableHardState: HardState = EMPTY_HARD_STATE;
  /** The submissions that are not durable yet, oldest first. */
  #pending: WalSubmission[] = [];
  /** The entries that the snapshot being installed covers. Null if no installation is in progress. */
  #pendingSnapshot: EntryHeader[] | null = null;
  /** The same for an installation that a crash has interrupted, if the store has been damaged at every start since. */
  #interruptedSnapshot: EntryHeader[] | null = null;
  /**
   * True if a split created the replica and none of its writes is durable yet. A crash may then leave no trace of it.
   */
  #isUnsyncedSplitChild = false;

  /** Returns an independent copy of the image. */
  copy(): DiskImage {
    const copy = new DiskImage();
    copy.log = [...this.log];
    copy.hardState = this.hardState;
    copy.durable = [...this.durable];
    copy.durableHardState = this.durableHardState;
    copy.#pending = [...this.#pending];
    copy.#pendingSnapshot = this.#pendingSnapshot;
    copy.#interruptedSnapshot = this.#interruptedSnapshot;
    copy.#isUnsyncedSplitChild = this.#isUnsyncedSplitChild;
    return copy;
  }

  /**
   * Initializes the replica of a group that a split has created. `prefix` is the parent's log up to the split. The hard
   * state is reset only if its term is older than that of the split entry.
   */
  initFromSplit(prefix: readonly EntryHeader[]): void {
    const hardState = { term: prefix.at(-1)?.term ?? 0, vote: 0, commit: prefix.length };
    this.log = [...prefix];
    this.durable = [...prefix];
    if (this.hardState.term < hardState.term) this.hardState = hardState;
    if (this.durableHardState.term < hardState.term) this.durableHardState = hardState;
    this.#isUnsyncedSplitChild = true;
  }

  submit(submission: WalSubmission): void {
    for (const header of submission.headers) truncateAndAppend(this.log, header);
    if (submission.hardState !== null) this.hardState = submission.hardState;
    this.#pending.push(submission);
  }

  /**
   * Marks the submissions up to `walSequence` as durable. A term and a vote can become durable before the entries that
   * were submitted with them. `voteSequence` is the last submission whose term and vote are durable, and may be higher
   * than `walSequence`.
   */
  markDurable(walSequence: number, voteSequence: number): void {
    while (this.#pending.length > 0 && (this.#pending[0] as WalSubmission).walSequence <= walSequence) {
      const { headers, hardState } = this.#pending.shift() as WalSubmission;
      this.#isUnsyncedSplitChild = false;
      for (const header of headers) truncateAndAppend(this.durable, header);
      if (hardState !== null) this.durableHardState = hardState;
    }
    const { commit } = this.durableHardState;
    for (const { walSequence: pendingSequence, hardState } of this.#pending) {
      if (pendingSequence > voteSequence) break;
      if (hardState !== null) this.durableHardState = { ...hardState, commit };
    }
  }

  /**
   * Starts a snapshot installation. Until it finishes, a crash leaves either the old log or `prefix`, the entries that
   * the snapshot covers.
   */
  beginInstall(prefix: readonly EntryHeader[]): void {
    // A log that has the snapshot's last entry is kept.
    if (this.log[prefix.length - 1]?.term !== prefix.at(-1)?.term) this.#pendingSnapshot = [...prefix];
  }

  /** Replaces the log with the entries that the installed snapshot covers. */
  finishInstall(): void {
    if (this.#pendingSnapshot === null) return;
    this.log = [...this.#pendingSnapshot];
    this.durable = this.#pendingSnapshot;
    this.#pendingSnapshot = null;
    this.#pending = this.#pending.map((submission) => ({ ...submission, headers: [] }));
  }

  abortInstall(): void {
    this.#pendingSnapshot = null;
  }

  hasDurable(index: number, term: number): boolean {
    return this.durable[index - 1]?.term === term;
  }

  /**
   * Checks the state that recovery found, and resets the image to it. That state must be the durable state plus a
   * prefix of the pending submissions.
   *
   * @param isStoreDamaged - Recovery may then be unable to finish an installation, and leave it to a later start. That
   *   can happen on a copy of the disk, which has no injected damage.
   * @returns A description of the mismatch, or '' if there is none.
   */
  checkAndReset(recovered: RecoveredLog, isStoreDamaged = false): string {
    const error = this.checkDurableState(
      recovered.term,
      recovered.vote,
      recovered.lastIndex,
      termOf(recovered, recovered.lastIndex),
    );
    this.durableHardState = { term: recovered.term, vote: recovered.vote, commit: recovered.commit };
    this.durable = this.#findLogEndingAt(recovered.lastIndex, termOf(recovered, recovered.lastIndex)) ?? this.durable;
    this.#pending.length = 0;
    this.#interruptedSnapshot = isStoreDamaged ? (this.#pendingSnapshot ?? this.#interruptedSnapshot) : null;
    this.#pendingSnapshot = null;
    this.log = [...this.durable];
    this.hardState = this.durableHardState;
    if (error !== '') return error;
    const mismatch = this.log.find(
      ({ index, term }) => index > recovered.compactedIndex && termOf(recovered, index) !== term,
    );
    if (mismatch === undefined) return '';
    return `entry ${mismatch.index} has term ${termOf(recovered, mismatch.index)}, but was written with term ${mismatch.term}`;
  }

  /**
   * Checks that recovery could legitimately find this term, vote and last entry. Returns a description of the mismatch,
   * or '' if there is none.
   */
  checkDurableState(term: number, vote: number, lastIndex: number, lastTerm: number): string {
    const allowedHardStates = [this.durableHardState, ...this.#pending.flatMap(({ hardState }) => hardState ?? [])];
    // A crash may erase a replica that a split has just created, unless the replica has durably voted.
    if (this.#isUnsyncedSplitChild && this.durableHardState.vote === 0) allowedHardStates.push(EMPTY_HARD_STATE);
    if (!allowedHardStates.some((expected) => expected.term === term && expected.vote === vote)) {
      const expected = `a vote for ${this.durableHardState.vote} in term ${this.durableHardState.term} was durable`;
      return `${expected}, but the disk has a vote for ${vote} in term ${term}`;
    }
    if (this.#findLogEndingAt(lastIndex, lastTerm) !== null) return '';
    const last = this.durable.at(-1);
    return `entry ${last?.index ?? 0} of term ${last?.term ?? 0} was durable, but the log ends at entry ${lastIndex} of term ${lastTerm}`;
  }

  /**
   * Replays the pending writes onto the durable log until it ends with the given entry. Returns null if it never does.
   */
  #findLogEndingAt(lastIndex: number, lastTerm: number): EntryHeader[] | null {
    const log = [...this.durable];
    const endsAtTarget = (): boolean => log.length === lastIndex && (log.at(-1)?.term ?? 0) === lastTerm;
    if (endsAtTarget()) return log;
    if (this.#isUnsyncedSplitChild && lastIndex === 0) return [];
    // A log that has since received the last entry of the interrupted snapshot must be kept.
    const snapshotLog =
      this.#pendingSnapshot ?? (this.hasDurable(lastIndex, lastTerm) ? null : this.#interruptedSnapshot);
    if (snapshotLog?.length === lastIndex && snapshotLog.at(-1)?.term === lastTerm) return [...snapshotLog];
    for (const { headers } of this.#pending) {
      for (const header of headers) {
        truncateAndAppend(log, header);
        if (endsAtTarget()) return log;
      }
    }
    return null;
  }
}

/** Writes an entry at its index, and discards any existing entries from that index on. */
function truncateAndAppend(log: EntryHeader[], header: EntryHeader): void {
  log.length = Math.min(log.length, header.index - 1);
  log.push(header);
}

function termOf({ termRuns, compactedIndex, compactedTerm }: RecoveredLog, index: number): number {
  if (index === compactedIndex) return compactedTerm;
  let term = 0;
  for (let i = 0; i + 1 < termRuns.length && (termRuns[i] ?? 0) <= index; i += 2) term = termRuns[i + 1] ?? 0;
  return term;
}
