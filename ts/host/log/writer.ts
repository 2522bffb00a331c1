import { EraftError } from '../../base/errors.js';
import type { Ready } from '../../raft/ready.js';
import { type LogStore, RECORD_KINDS } from '../../storage/index.js';
import type { ConfRecords } from '../members/conf-records.js';
import type { Splits } from '../shards/splits.js';
import type { Records } from './records.js';
import { contiguous } from './stage.js';

const NO_STATES = new Float64Array(4);

/**
 * Submits the hard state and entries of a `Ready` to the WAL, and updates the objects that track the end of the log.
 */
export class LogWriter {
  /** The WAL sequence number of the last write. */
  ticket = 0;
  readonly #group: number;
  readonly #log: LogStore;
  readonly #records: Records;
  readonly #confs: ConfRecords;
  readonly #splits: Splits;
  readonly #hardState = new Float64Array(4);

  constructor(group: number, log: LogStore, records: Records, confs: ConfRecords, splits: Splits) {
    this.#group = group;
    this.#log = log;
    this.#records = records;
    this.#confs = confs;
    this.#splits = splits;
  }

  /**
   * Returns false, without writing anything, if the WAL's submission queue is full.
   * @throws EraftError if the storage engine has failed.
   */
  submit({ persist, hardState, append }: Ready): boolean {
    if (persist === null) return true;
    const records = append.map((entry) => this.#records.find(entry));
    if (hardState !== null) this.#hardState.set([this.#group, hardState.term, hardState.vote, hardState.commit]);
    const run = contiguous(records);
    try {
      const states = hardState === null ? NO_STATES : this.#hardState;
      this.ticket = this.#log.submit(run.bytes, run.start, run.end, states, hardState === null ? 0 : 1);
    } catch (error) {
      if (EraftError.is(error) && error.code === 'ERAFT_OVERLOADED') return false;
      throw error;
    }
    for (const record of records) {
      const { index } = record.entry;
      this.#splits.endsAt(index - 1);
      this.#confs.appended(index, this.#records.appended(record));
      if (record.kind === RECORD_KINDS.split) this.#splits.appended(index);
    }
    return true;
  }
}
