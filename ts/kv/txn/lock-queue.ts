// The FIFO queue of requests for a shard's keys, used while cross-shard transactions lock some of them. It exists only
// in the leader's memory, and only decides the order in which requests proceed. The replicated state machine enforces
// the locks.

/** A half-open range. An empty `end` means that it has no upper bound. */
export type KeyRange = readonly [first: string, end: string];

export class LockRequest {
  /** Sorted in ascending order. */
  readonly keys: readonly string[];
  /** The key ranges that the request reads or writes, in addition to `keys`. A transaction lock has none. */
  readonly ranges: readonly KeyRange[];
  /**
   * True for a transaction lock, which conflicts with every overlapping request. False for a shared request: an
   * ordinary read or write, which conflicts only with transaction locks.
   */
  readonly isExclusive: boolean;
  /** The requests that wait for this one. */
  readonly dependents = new Set<LockRequest>();
  /** The requests that this one waits for. */
  readonly blockers = new Set<LockRequest>();
  /** Called when the last blocker is removed. */
  onGranted: () => void = () => undefined;

  constructor(isExclusive: boolean, keys: readonly string[], ranges: readonly KeyRange[] = []) {
    this.isExclusive = isExclusive;
    this.keys = keys;
    this.ranges = ranges;
  }

  overlaps(other: LockRequest): boolean {
    const [smaller, larger] = this.keys.length < other.keys.length ? [this, other] : [other, this];
    return (
      smaller.keys.some((key) => larger.#firstKeyAtOrAfter(key) === key) ||
      this.#hasKeyInRangesOf(other) ||
      other.#hasKeyInRangesOf(this)
    );
  }

  #hasKeyInRangesOf({ ranges }: LockRequest): boolean {
    return ranges.some(([first, end]) => {
      const key = this.#firstKeyAtOrAfter(first);
      return key !== undefined && (end === '' || key < end);
    });
  }

  #firstKeyAtOrAfter(first: string): string | undefined {
    let [low, high] = [0, this.keys.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.keys[middle] ?? '') < first) low = middle + 1;
      else high = middle;
    }
    return this.keys[low];
  }
}

export class LockQueue {
  readonly #exclusive = new Set<LockRequest>();
  readonly #shared = new Set<LockRequest>();
  /**
   * Granted requests whose callbacks have not run yet. They are called in a loop instead of recursively, because a
   * callback may remove its request and so grant more.
   */
  readonly #grantedToNotify = new Set<LockRequest>();
  #isNotifying = false;

  /**
   * Adds a request, and returns true if it is granted immediately. Otherwise `onGranted` is called once all conflicting
   * requests have been removed. If `predecessor`, an earlier request of the same client session, is given, `request`
   * also waits for its blockers and so cannot overtake it.
   */
  enqueue(request: LockRequest, predecessor?: LockRequest): boolean {
    const candidates = request.isExclusive ? [...this.#exclusive, ...this.#shared] : [...this.#exclusive];
    for (const other of [
      ...candidates.filter((candidate) => candidate.overlaps(request)),
      ...(predecessor?.blockers ?? []),
    ]) {
      request.blockers.add(other);
      other.dependents.add(request);
    }
    this.#setOf(request).add(request);
    return request.blockers.size === 0;
  }

  /** Removes a request, whether it was granted or not. Idempotent. */
  remove(request: LockRequest): void {
    if (!this.#setOf(request).delete(request)) return;
    this.#grantedToNotify.delete(request);
    for (const other of request.blockers) other.dependents.delete(request);
    request.blockers.clear();
    for (const other of request.dependents) {
      other.blockers.delete(request);
      if (other.blockers.size === 0) this.#grantedToNotify.add(other);
    }
    if (this.#isNotifying) return;
    this.#isNotifying = true;
    for (const next of this.#grantedToNotify) {
      this.#grantedToNotify.delete(next);
      next.onGranted();
    }
    this.#isNotifying = false;
  }

  #setOf({ isExclusive }: LockRequest): Set<LockRequest> {
    return isExclusive ? this.#exclusive : this.#shared;
  }
}
