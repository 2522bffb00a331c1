import type { RaftLog } from './raft-log.js';

/** The read-only log accessors of `RaftNode`. */
export class LogMarks {
  readonly #log: RaftLog;

  constructor(log: RaftLog) {
    this.#log = log;
  }

  get commit(): number {
    return this.#log.commit;
  }

  /** The index of the first entry in the log, or of the next entry if the log is empty. */
  get firstIndex(): number {
    return this.#log.compacted + 1;
  }

  get lastIndex(): number {
    return this.#log.last;
  }

  /** The index of the last entry that is durable locally. */
  get durableIndex(): number {
    return this.#log.durable;
  }

  /**
   * The log epoch, which increases whenever entries are replaced. An index and term that were read in an earlier epoch
   * must be checked again.
   */
  get epoch(): number {
    return this.#log.epoch;
  }

  /** The total record size of all entries in the log. */
  get logBytes(): number {
    return this.#log.bytesBetween(this.#log.compacted, this.#log.last);
  }

  /** Returns the lowest index such that the entries after it total at most `bytes`. */
  suffixStart(bytes: number): number {
    return this.#log.suffixStart(bytes);
  }

  /** Returns the term of an entry in the log or of the last compacted entry, and zero for any other index. */
  termAt(index: number): number {
    return this.#log.hasTermAt(index) ? this.#log.termAt(index) : 0;
  }
}
