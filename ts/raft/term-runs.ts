import { invariant } from './invariant.js';

/**
 * The terms of all log entries, run-length encoded. Terms never decrease along a log, so a few runs describe millions
 * of entries. The first run starts at the compacted index, whose term is still known.
 */
export class TermRuns {
  readonly #firsts: number[];
  readonly #terms: number[];

  constructor(index: number, term: number) {
    this.#firsts = [index];
    this.#terms = [term];
  }

  get lastTerm(): number {
    return this.#terms[this.#terms.length - 1] as number;
  }

  /** Records the term of the next entry of the log. */
  append(index: number, term: number): void {
    const last = this.lastTerm;
    invariant(term >= last, 'entry terms must not decrease: index, term, last term', index, term, last);
    if (term === last) return;
    this.#firsts.push(index);
    this.#terms.push(term);
  }

  /** Drops the terms after `index`, which must not be below the compacted index. */
  truncateAfter(index: number): void {
    while ((this.#firsts[this.#firsts.length - 1] as number) > index) {
      this.#firsts.pop();
      this.#terms.pop();
    }
    invariant(this.#firsts.length > 0, 'the log must not be truncated below its compacted index: index', index);
  }

  /** Drops the terms before `index`. */
  compactTo(index: number): void {
    const run = this.#runOf(index);
    this.#firsts.splice(0, run);
    this.#terms.splice(0, run);
    this.#firsts[0] = index;
  }

  /** Returns the term at `index`, which must be in the log or be the compacted index. */
  at(index: number): number {
    return this.#terms[this.#runOf(index)] as number;
  }

  /**
   * Returns the highest index <= `index` whose term is <= `term`, or the compacted index minus one if there is none.
   */
  lastAtMost(index: number, term: number): number {
    let end = index;
    for (let run = this.#runOf(index); run >= 0; run--) {
      if ((this.#terms[run] as number) <= term) return end;
      end = (this.#firsts[run] as number) - 1;
    }
    return end;
  }

  #runOf(index: number): number {
    let high = this.#firsts.length - 1;
    if (index >= (this.#firsts[high] as number)) return high;
    let low = 0;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if ((this.#firsts[middle] as number) <= index) low = middle;
      else high = middle - 1;
    }
    invariant(index >= (this.#firsts[0] as number), 'index >= compacted index', index, this.#firsts[0]);
    return low;
  }
}
