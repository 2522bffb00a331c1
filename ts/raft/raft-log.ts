import { invariant } from '../base/invariant.js';
import type { InitialState } from './config.js';
import { ConfigurationHistory } from './configuration.js';
import { type ConfState, EMPTY, type LogEntry } from './messages.js';

/**
 * A replica's log as the index, term and size of each entry, with the indexes that track the entries' progress. The
 * payloads are in the storage layer.
 *
 * ```text
 * compacted <= applied <= min(commit, durable)     durable <= emitted <= last     commit <= last
 * ```
 *
 * - compacted: the last entry that was discarded. Its term is still known.
 * - applied: the last entry that the state machine has applied.
 * - commit: the last entry that is known to be committed.
 * - durable: the last entry that is on the local disk.
 * - emitted: the last entry that was included in a Ready to be written.
 */
export class RaftLog {
  readonly confs: ConfigurationHistory;
  #terms: TermRuns;
  #sizes: EntrySizes;
  #compacted: number;
  #applied: number;
  #commit: number;
  #durable: number;
  #emitted: number;
  #last: number;
  #epoch = 0;

  /** Builds the log from the recovered state. All its entries are durable. */
  constructor(initial: InitialState) {
    const { compactedIndex, compactedTerm, hardState, appliedIndex, sizes, termRuns } = initial;
    this.confs = new ConfigurationHistory(initial.confs);
    this.#terms = new TermRuns(compactedIndex, compactedTerm);
    this.#sizes = new EntrySizes(compactedIndex);
    this.#compacted = compactedIndex;
    this.#last = compactedIndex;
    let run = 0;
    for (let i = 0; i < sizes.length; i++) {
      while ((termRuns[run + 1]?.[0] ?? Number.POSITIVE_INFINITY) <= this.#last + 1) run += 1;
      const [first, term] = termRuns[run] ?? [Number.POSITIVE_INFINITY, 0];
      invariant(
        first <= this.#last + 1,
        'every entry must belong to a term run: index, first index of the run',
        this.#last + 1,
        first,
      );
      this.#push(term, sizes[i] as number);
    }
    this.#emitted = this.#last;
    this.#durable = this.#last;
    this.#commit = Math.max(hardState.commit, appliedIndex);
    this.#applied = appliedIndex;
    invariant(compactedIndex <= appliedIndex, 'compacted <= applied', compactedIndex, appliedIndex);
    invariant(
      this.#commit <= this.#last,
      'the commit index must be in the log: commit, last',
      this.#commit,
      this.#last,
    );
    invariant(
      this.lastTerm <= hardState.term,
      'the last entry must not have a term above the current one: last term, term',
      this.lastTerm,
      hardState.term,
    );
  }

  get compacted(): number {
    return this.#compacted;
  }

  get applied(): number {
    return this.#applied;
  }

  get commit(): number {
    return this.#commit;
  }

  get durable(): number {
    return this.#durable;
  }

  get emitted(): number {
    return this.#emitted;
  }

  get last(): number {
    return this.#last;
  }

  get lastTerm(): number {
    return this.#terms.lastTerm;
  }

  /** The number of truncations and snapshot restores. Within one epoch, entries are appended but never replaced. */
  get epoch(): number {
    return this.#epoch;
  }

  // SAFETY: a committed entry is applied only once it is also durable locally
  // (safety rule 4 in docs/internals/safety-rules.md).
  // Claim:   after a crash, the store has not applied any entry that is missing from the local log.
  // Why:     the commit index can be ahead of the local disk, because other replicas can form the quorum. If the store
  //          flushed such an entry and the node crashed, the store would be ahead of the log, and recovery could not
  //          verify that the two belong together.
  // Assumes: every truncation lowers `#durable`, and only notifications of the current epoch raise it (`markDurable`).
  // Tested:  transcripts/leader-disk-slow.txt, transcripts/follower-disk-slow.txt; random.test.ts, after every step.
  /** The highest index that may be applied. */
  get applicable(): number {
    return Math.min(this.#commit, this.#durable);
  }

  get uncommittedBytes(): number {
    return this.#sizes.between(this.#commit, this.#last);
  }

  /** Returns whether `index` is in the log or is the last compacted index. */
  hasTermAt(index: number): boolean {
    return index >= this.#compacted && index <= this.#last;
  }

  /** Returns the term of an entry. `hasTermAt(index)` must be true. */
  termAt(index: number): number {
    return this.#terms.at(index);
  }

  /** Returns whether the entry at `index` has `term`. False below the compacted index, where terms are unknown. */
  matchesTerm(index: number, term: number): boolean {
    return this.hasTermAt(index) && this.#terms.at(index) === term;
  }

  /**
   * Returns whether a log that ends with (`index`, `term`) is at least as up to date as this one (Raft paper, §5.4.1).
   */
  isUpToDate(index: number, term: number): boolean {
    return term > this.lastTerm || (term === this.lastTerm && index >= this.#last);
  }

  /** Returns whether a log with the entry (`index`, `term`) must lack one of this log's committed entries. */
  contradictsCommitted(index: number, term: number): boolean {
    if (index > this.#commit) return term < this.termAt(this.#commit);
    return index < this.#compacted ? term > this.termAt(this.#compacted) : term !== this.termAt(index);
  }

  /** Returns the highest index <= `index` whose term is <= `term`, or `compacted - 1` if there is none. */
  findConflictByTerm(index: number, term: number): number {
    if (index < this.#compacted) return this.#compacted - 1;
    return this.#terms.findConflictByTerm(Math.min(index, this.#last), term);
  }

  /** Returns the total size of the entries in (from, to]. Compacted entries count as zero. */
  bytesBetween(from: number, to: number): number {
    return this.#sizes.between(Math.max(from, this.#compacted), to);
  }

  /** Returns the lowest index such that the entries after it total at most `bytes`. */
  suffixStart(bytes: number): number {
    return this.#sizes.suffixStart(bytes);
  }

  /**
   * Returns the last index of an append that starts after `from` and carries at most `bytesMax`, or one larger entry.
   */
  lastIndexWithin(from: number, bytesMax: number): number {
    return from >= this.#last ? from : this.#sizes.lastIndexWithin(from, this.#last, bytesMax);
  }

  /** Appends an entry on the leader, and returns its index. */
  append(term: number, bytes: number, conf?: ConfState): number {
    this.#push(term, bytes, conf);
    return this.#last;
  }

  /**
   * Appends a leader's entries on a follower. The caller has checked that the preceding entry matches.
   *
   * Only a conflicting entry truncates the log, so a stale or duplicate message has no effect (Raft paper, §5.3).
   *
   * @param entries - Consecutive entries.
   * @param matchIndex - The index up to which the log is known to match this leader's. A conflict at or below it
   *   violates Raft.
   */
  appendFromLeader(entries: readonly LogEntry[], matchIndex: number): void {
    for (const { index, term, bytes, conf } of entries) {
      if (index < this.#compacted) continue;
      if (index <= this.#last) {
        if (this.#terms.at(index) === term) continue;
        invariant(
          index > matchIndex,
          'a leader must not overwrite matched entries: index, match index, term',
          index,
          matchIndex,
          term,
        );
        this.#truncateAfter(index - 1);
      }
      invariant(index === this.#last + 1, 'entries must be consecutive: index, last', index, this.#last);
      this.#push(term, bytes, conf);
    }
  }

  /** Returns the entries that have not been in a Ready yet, and marks them as emitted. */
  takeUnemitted(): readonly LogEntry[] {
    if (this.#emitted === this.#last) return EMPTY;
    const entries: LogEntry[] = [];
    const lastConfIndex = this.confs.index;
    for (let index = this.#emitted + 1; index <= this.#last; index++) {
      const entry = { index, term: this.#terms.at(index), bytes: this.#sizes.bytesOf(index) };
      const conf = index > lastConfIndex ? undefined : this.confs.recordedAt(index);
      entries.push(conf === undefined ? entry : { ...entry, conf });
    }
    this.#emitted = this.#last;
    return entries;
  }

  // SAFETY: a durability notification from an older epoch is ignored, which prevents the ABA problem
  // (safety rule 3 in docs/internals/safety-rules.md).
  // Claim:   the durable index never covers an entry that may still be lost or replaced on disk.
  // Why:     a notification states that the log of `epoch` is durable up to `index`. Within that epoch entries are only
  //          appended, so the statement remains true. In a later epoch, the entry at `index` may have been rewritten
  //          and its write may still be queued, even if it has the same term again.
  // Assumes: only `#truncateAfter` and `restore` replace entries, and both start a new epoch. The replacing write is
  //          either emitted afterwards with its own notification, or completed before `restore` is called, so nothing
  //          waits for an ignored notification.
  // Tested:  transcripts/async-storage-aba.txt; safety-rules.test.ts (rule 3).
  /**
   * Records that the log of `epoch` is on disk up to the entry (`index`, `term`). Returns true if the durable index
   * advanced.
   */
  markDurable(index: number, term: number, epoch: number): boolean {
    if (epoch !== this.#epoch || index <= this.#durable) return false;
    invariant(index <= this.#emitted, 'durable <= emitted', index, this.#emitted);
    invariant(this.matchesTerm(index, term), 'an entry must not change within an epoch: index, term', index, term);
    this.#durable = index;
    return true;
  }

  /** Raises the commit index to `index`. Returns true if it advanced. */
  commitTo(index: number): boolean {
    if (index <= this.#commit) return false;
    invariant(index <= this.#last, 'commit <= last', index, this.#last);
    this.#commit = index;
    return true;
  }

  applyTo(index: number): void {
    invariant(index >= this.#applied, 'the applied index must not decrease: new, current', index, this.#applied);
    invariant(index <= this.applicable, 'applied <= min(commit, durable)', index, this.#commit, this.#durable);
    this.#applied = index;
  }

  compactTo(index: number): void {
    if (index <= this.#compacted) return;
    invariant(index <= this.#applied, 'compacted <= applied', index, this.#applied);
    this.#terms.compactTo(index);
    this.#sizes.compactTo(index);
    this.confs.compactTo(index);
    this.#compacted = index;
  }

  /**
   * Resets the log after a snapshot that ends with (`index`, `term`) was installed durably. The log becomes empty, and
   * all its indexes move to `index`.
   */
  restore(index: number, term: number, conf: ConfState): void {
    invariant(index > this.#commit, 'a snapshot must be ahead of the commit index: index, commit', index, this.#commit);
    invariant(
      !this.matchesTerm(index, term),
      'a snapshot must not replace a log that contains its last entry: index, term',
      index,
      term,
    );
    this.#terms = new TermRuns(index, term);
    this.#sizes = new EntrySizes(index);
    this.confs.restore(index, conf);
    this.#compacted = index;
    this.#applied = index;
    this.#commit = index;
    this.#durable = index;
    this.#emitted = index;
    this.#last = index;
    this.#epoch += 1;
  }

  #push(term: number, bytes: number, conf?: ConfState): void {
    this.#terms.append(this.#last + 1, term);
    this.#sizes.push(bytes);
    this.#last += 1;
    if (conf !== undefined) this.confs.append(this.#last, conf);
  }

  #truncateAfter(index: number): void {
    invariant(index >= this.#commit, 'committed entries must not be truncated: index, commit', index, this.#commit);
    this.#terms.truncateAfter(index);
    this.#sizes.truncateAfter(index);
    this.confs.truncateAfter(index);
    this.#last = index;
    this.#emitted = Math.min(this.#emitted, index);
    this.#durable = Math.min(this.#durable, index);
    this.#epoch += 1;
  }
}

/**
 * The terms of all log entries, run-length encoded. Terms never decrease along a log, so a few runs describe millions
 * of entries. The first run starts at the compacted index, whose term is still known.
 */
export class TermRuns {
  readonly #firstIndexes: number[];
  readonly #terms: number[];

  constructor(index: number, term: number) {
    this.#firstIndexes = [index];
    this.#terms = [term];
  }

  get lastTerm(): number {
    return this.#terms[this.#terms.length - 1] as number;
  }

  /** Records the term of the next entry of the log. */
  append(index: number, term: number): void {
    const lastTerm = this.lastTerm;
    invariant(term >= lastTerm, 'entry terms must not decrease: index, term, last term', index, term, lastTerm);
    if (term === lastTerm) return;
    this.#firstIndexes.push(index);
    this.#terms.push(term);
  }

  /** Drops the terms after `index`, which must not be below the compacted index. */
  truncateAfter(index: number): void {
    while ((this.#firstIndexes[this.#firstIndexes.length - 1] as number) > index) {
      this.#firstIndexes.pop();
      this.#terms.pop();
    }
    invariant(this.#firstIndexes.length > 0, 'the log must not be truncated below its compacted index: index', index);
  }

  /** Drops the terms before `index`. */
  compactTo(index: number): void {
    const run = this.#runOf(index);
    this.#firstIndexes.splice(0, run);
    this.#terms.splice(0, run);
    this.#firstIndexes[0] = index;
  }

  /** Returns the term at `index`, which must be in the log or be the compacted index. */
  at(index: number): number {
    return this.#terms[this.#runOf(index)] as number;
  }

  /**
   * Returns the highest index <= `index` whose term is <= `term`, or the compacted index minus one if there is none.
   */
  findConflictByTerm(index: number, term: number): number {
    let end = index;
    for (let run = this.#runOf(index); run >= 0; run--) {
      if ((this.#terms[run] as number) <= term) return end;
      end = (this.#firstIndexes[run] as number) - 1;
    }
    return end;
  }

  #runOf(index: number): number {
    let high = this.#firstIndexes.length - 1;
    if (index >= (this.#firstIndexes[high] as number)) return high;
    let low = 0;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if ((this.#firstIndexes[middle] as number) <= index) low = middle;
      else high = middle - 1;
    }
    invariant(index >= (this.#firstIndexes[0] as number), 'index >= compacted index', index, this.#firstIndexes[0]);
    return low;
  }
}

/** The minimum ring size, which suffices for an idle group. V8 stores larger typed arrays outside the heap. */
const SLOTS_MIN = 8;

/**
 * The encoded sizes of the entries in the log, stored as prefix sums in a ring buffer, so that the size of any range is
 * a single subtraction.
 *
 * Invariant: for each i in [compacted, last], slot (i % length) holds the total bytes of all entries up to i.
 */
export class EntrySizes {
  #totals = new Float64Array(SLOTS_MIN);
  #compacted: number;
  #last: number;

  constructor(compacted: number) {
    this.#compacted = compacted;
    this.#last = compacted;
  }

  /** Appends the size of the next entry. */
  push(bytes: number): void {
    invariant(
      Number.isSafeInteger(bytes) && bytes > 0,
      'an entry size must be a positive integer: index, bytes',
      this.#last + 1,
      bytes,
    );
    const total = this.#totalAt(this.#last) + bytes;
    // The ring needs a slot for each entry, one for the compacted index, and one for the new entry.
    if (this.#last - this.#compacted + 2 > this.#totals.length) this.#resize(this.#totals.length * 2);
    this.#last += 1;
    this.#totals[this.#last % this.#totals.length] = total;
  }

  truncateAfter(index: number): void {
    this.#last = index;
  }

  compactTo(index: number): void {
    this.#compacted = index;
    const used = this.#last - index + 1;
    // Shrink a ring that is at most 1/8 full, such as one that grew while a follower was unreachable. A quarter of the
    // size leaves it at most half full, which avoids repeated resizing.
    while (this.#totals.length > SLOTS_MIN && used * 8 <= this.#totals.length) this.#resize(this.#totals.length / 4);
  }

  bytesOf(index: number): number {
    return this.between(index - 1, index);
  }

  /** Returns the total size of the entries in (from, to]. */
  between(from: number, to: number): number {
    return this.#totalAt(to) - this.#totalAt(from);
  }

  /**
   * Returns the highest index <= `to` such that the entries in (from, index] fit in `bytesMax`. The range always
   * includes at least one entry, even if that entry is larger.
   */
  lastIndexWithin(from: number, to: number, bytesMax: number): number {
    const limit = this.#totalAt(from) + bytesMax;
    if (this.#totalAt(to) <= limit) return to;
    let low = from + 1;
    let high = to;
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      if (this.#totalAt(middle) <= limit) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  /** Returns the lowest index such that the entries after it total at most `bytesMax`. */
  suffixStart(bytesMax: number): number {
    const minTotal = this.#totalAt(this.#last) - bytesMax;
    let low = this.#compacted;
    let high = this.#last;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.#totalAt(middle) >= minTotal) high = middle;
      else low = middle + 1;
    }
    return low;
  }

  #totalAt(index: number): number {
    invariant(
      index >= this.#compacted && index <= this.#last,
      'the index must be in the log: index, compacted, last',
      index,
      this.#compacted,
      this.#last,
    );
    return this.#totals[index % this.#totals.length] as number;
  }

  #resize(length: number): void {
    const totals = new Float64Array(Math.max(length, SLOTS_MIN));
    for (let i = this.#compacted; i <= this.#last; i++) totals[i % totals.length] = this.#totalAt(i);
    this.#totals = totals;
  }
}
