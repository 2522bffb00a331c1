// Who wants which keys of a shard, in the order in which they came. It is the leader's memory alone, and decides who goes next. What is
// allowed, the log decides.

/** An empty end is behind every key. */
export type KeyRange = readonly [first: string, end: string];

export class Claim {
  /** Ascending. */
  readonly keys: readonly string[];
  /** A loan has none. */
  readonly ranges: readonly KeyRange[];
  /** It shares its keys with nobody. Requests that merely wait for loans share them with each other. */
  readonly isOfLoan: boolean;
  readonly behind = new Set<Claim>();
  readonly before = new Set<Claim>();
  onTurn: () => void = () => undefined;

  constructor(isOfLoan: boolean, keys: readonly string[], ranges: readonly KeyRange[] = []) {
    this.isOfLoan = isOfLoan;
    this.keys = keys;
    this.ranges = ranges;
  }

  meets(other: Claim): boolean {
    const [few, many] = this.keys.length < other.keys.length ? [this, other] : [other, this];
    return few.keys.some((key) => many.#keyFrom(key) === key) || this.#hasKeyIn(other) || other.#hasKeyIn(this);
  }

  #hasKeyIn({ ranges }: Claim): boolean {
    return ranges.some(([first, end]) => {
      const key = this.#keyFrom(first);
      return key !== undefined && (end === '' || key < end);
    });
  }

  #keyFrom(first: string): string | undefined {
    let [from, to] = [0, this.keys.length];
    while (from < to) {
      const middle = (from + to) >>> 1;
      if ((this.keys[middle] ?? '') < first) from = middle + 1;
      else to = middle;
    }
    return this.keys[from];
  }
}

export class Claims {
  readonly #loans = new Set<Claim>();
  readonly #requests = new Set<Claim>();
  /** Their turn has come. One after the other: each may end at once, and call the next. */
  readonly #due = new Set<Claim>();
  #isCalling = false;

  /**
   * Takes it in. True: it is its turn. Else `onTurn` is called when all have left that it meets.
   *
   * @param notBefore - it also waits for whatever this one waits for
   */
  enter(claim: Claim, notBefore?: Claim): boolean {
    const rivals = claim.isOfLoan ? [...this.#loans, ...this.#requests] : [...this.#loans];
    for (const other of [...rivals.filter((rival) => rival.meets(claim)), ...(notBefore?.before ?? [])]) {
      claim.before.add(other);
      other.behind.add(claim);
    }
    this.#setOf(claim).add(claim);
    return claim.before.size === 0;
  }

  /** Whether it has had its turn or not. More than once is fine. */
  leave(claim: Claim): void {
    if (!this.#setOf(claim).delete(claim)) return;
    this.#due.delete(claim);
    for (const other of claim.before) other.behind.delete(claim);
    claim.before.clear();
    for (const other of claim.behind) {
      other.before.delete(claim);
      if (other.before.size === 0) this.#due.add(other);
    }
    if (this.#isCalling) return;
    this.#isCalling = true;
    for (const next of this.#due) {
      this.#due.delete(next);
      next.onTurn();
    }
    this.#isCalling = false;
  }

  #setOf({ isOfLoan }: Claim): Set<Claim> {
    return isOfLoan ? this.#loans : this.#requests;
  }
}
