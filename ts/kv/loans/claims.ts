// The FIFO queue of requests for a shard's keys. It exists only in the leader's memory, and only decides the order in
// which requests proceed. The replicated state machine enforces the locks.

/** A half-open range. An empty `end` means that it has no upper bound. */
export type KeyRange = readonly [first: string, end: string];

export class Claim {
  /** Sorted in ascending order. */
  readonly keys: readonly string[];
  /** Always empty for a transaction lock. */
  readonly ranges: readonly KeyRange[];
  /**
   * True for a transaction lock, which conflicts with every overlapping request. Blocked reads and writes conflict only
   * with transaction locks.
   */
  readonly isOfLoan: boolean;
  /** The requests that wait for this one. */
  readonly behind = new Set<Claim>();
  /** The requests that this one waits for. */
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
  /**
   * Granted requests whose callbacks have not run yet. They are called in a loop instead of recursively, because a
   * callback may remove its request and so grant more.
   */
  readonly #due = new Set<Claim>();
  #isCalling = false;

  /**
   * Adds a request, and returns true if it is granted immediately. Otherwise `onGranted` is called once all conflicting
   * requests have been removed.
   *
   * @param predecessor - The new request also waits for all blockers of this request.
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

  /** Removes a request, whether it was granted or not. Idempotent. */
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
