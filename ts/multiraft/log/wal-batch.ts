import { EraftError } from '../../base/errors.js';
import { DEBUG_ASSERTIONS, invariant } from '../../base/invariant.js';
import type { HardState } from '../../raft/index.js';
import type { LogStore } from '../../storage/index.js';
import type { SyncTimer } from './sync-timer.js';

/** Group id, term, vote and commit index. */
const HARD_STATE_FIELDS = 4;
const GROUPS_MAX = 512;
const BYTES_MAX = 512 * 1024;
/** Copying a larger write into the batch would cost more than a native call of its own. */
const WRITE_BYTES_MAX = 32 * 1024;

/** What one replica writes to the WAL for one `Ready`. */
export interface WalWrite {
  readonly group: number;
  readonly hardState: HardState | null;
  /** The encoded log entries. */
  readonly records: Uint8Array;
  /** The WAL reports durability in these sequence numbers. Undefined until the WAL has accepted the write. */
  walSeq: number | undefined;
}

// SAFETY: the writes of several groups share one submission to the WAL.
// Claim:   a replica treats its write as durable only when it is.
// Why:     the WAL accepts or refuses a submission as a whole, and reports its sequence number once all of it is
//          durable. A write gets that number only if it was part of an accepted submission.
// Assumes: a batch has at most one write per group, and is submitted before that group's next write.
// Tested:  test/unit/multiraft/wal-batch.test.ts
/**
 * Submits writes to the WAL. The small writes of all groups cross the native boundary in one call. If a write has no
 * `walSeq` after `flush`, its replica calls `submitAlone`.
 */
export class WalBatch {
  readonly #log: Pick<LogStore, 'submit'>;
  readonly #syncTimer: SyncTimer | undefined;
  readonly #hardStates = new Float64Array(GROUPS_MAX * HARD_STATE_FIELDS);
  readonly #records = new Uint8Array(BYTES_MAX);
  #recordBytes = 0;
  #writes: WalWrite[] = [];

  constructor(log: Pick<LogStore, 'submit'>, syncTimer?: SyncTimer) {
    this.#log = log;
    this.#syncTimer = syncTimer;
  }

  /** Includes `write` in the next `flush`, unless it is too large. */
  add(write: WalWrite): void {
    this.#assertIsNext(write);
    const { length } = write.records;
    if (length > WRITE_BYTES_MAX) return;
    if (this.#recordBytes + length > BYTES_MAX || this.#writes.length === GROUPS_MAX) this.flush();
    this.#records.set(write.records, this.#recordBytes);
    this.#recordBytes += length;
    this.#writes.push(write);
  }

  /** Submits the added writes and sets their `walSeq`. If the WAL's queue is full, forgets them instead. */
  flush(): void {
    if (this.#writes.length === 0) return;
    const writes = this.#writes;
    const recordBytes = this.#recordBytes;
    // The batch is emptied first, because a failed storage engine throws.
    this.#writes = [];
    this.#recordBytes = 0;
    this.#submit(writes, this.#records, recordBytes);
  }

  /** Submits one write and sets its `walSeq`, unless it has records and the WAL's queue is full. */
  submitAlone(write: WalWrite): void {
    this.#assertIsNext(write);
    this.#submit([write], write.records, write.records.length);
  }

  #assertIsNext({ group, walSeq }: WalWrite): void {
    invariant(walSeq === undefined, 'a write must be submitted only once: group', group);
    if (DEBUG_ASSERTIONS)
      invariant(
        this.#writes.every((write) => write.group !== group),
        "a batch must be submitted before its group's next write: group",
        group,
      );
  }

  #submit(writes: readonly WalWrite[], records: Uint8Array, recordBytes: number): void {
    const fields = this.#hardStates;
    let used = 0;
    for (const { group, hardState } of writes) {
      if (hardState === null) continue;
      fields[used++] = group;
      fields[used++] = hardState.term;
      fields[used++] = hardState.vote;
      fields[used++] = hardState.commit;
    }
    try {
      const walSeq = this.#log.submit(records, 0, recordBytes, fields, used / HARD_STATE_FIELDS);
      for (const write of writes) write.walSeq = walSeq;
      if (recordBytes > 0) this.#syncTimer?.onSubmitted(walSeq);
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_OVERLOADED') throw error;
    }
  }
}
