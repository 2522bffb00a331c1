import { invariant } from './invariant.js';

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
