import { EraftError } from '../../base/errors.js';
import type { Ready } from '../../raft/ready.js';
import { type LogStore, RECORD_KINDS } from '../../storage/index.js';
import type { ConfEntries } from '../membership/conf-entries.js';
import type { SplitTracker } from '../shards/splits.js';
import type { LogTail } from './log-tail.js';
import { contiguous } from './staging.js';

/** A placeholder that the storage engine does not read, because it is passed with a count of zero. */
const NO_HARD_STATE = new Float64Array(4);

/**
 * Submits the hard state and entries of a `Ready` to the WAL, and updates the objects that track the end of the log.
 */
export class LogWriter {
  /** The WAL sequence number of the last write. */
  lastWalSeq = 0;
  readonly #groupId: number;
  readonly #log: LogStore;
  readonly #logTail: LogTail;
  readonly #confEntries: ConfEntries;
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
   * Returns false, without writing anything, if the WAL's submission queue is full.
   * @throws EraftError if the storage engine has failed.
   */
  submit({ persist, hardState, append }: Ready): boolean {
    // `persist` is null if the `Ready` has nothing to write.
    if (persist === null) return true;
    // The Raft core's entries carry no bytes, so look up their encoded form (records).
    const records = append.map((entry) => this.#logTail.find(entry));
    if (hardState !== null) this.#hardState.set([this.#groupId, hardState.term, hardState.vote, hardState.commit]);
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
      // An append replaces any entries from `index` on, which may have included a shard split.
      this.#splits.onLogTruncated(index - 1);
      const confPayload = this.#logTail.onAppended(record); // null unless the entry is a membership configuration
      this.#confEntries.onAppended(index, confPayload);
      if (record.kind === RECORD_KINDS.split) this.#splits.onSplitAppended(index);
    }
    return true;
  }
}
