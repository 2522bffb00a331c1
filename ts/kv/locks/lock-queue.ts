// The queue of requests for a shard's keys, used while cross-shard transactions lock some of them. It exists only in
// the leader's memory, and only decides the order in which requests proceed. The replicated state machine enforces the
// locks.
//
// The queue uses wound-wait (Rosenkrantz et al., 1978). Requests are served oldest first. A transaction that holds a
// key which an older request needs is *wounded*: unless it has all its locks, it releases this one and queues again.
//
// SAFETY: transactions do not deadlock, although they wait in the queues of several shards at once, and do not starve
// in a queue that moves.
// Claim:   the oldest waiting request is eventually granted.
// Why:     a transaction has the same priority in every queue, so the oldest request waits only for granted ones. A
//          granted read or write finishes without further locks. A granted transaction is wounded, and so either
//          commits or releases the lock. Later requests are younger, and a transaction whose wait ends in a moving
//          queue tries again with its original start time (txn/coordinator.ts).
// Assumes: the coordinators are available, and keep their leaders. The queue moves: a request that sees no lock ahead
//          of it released within its time limit is rejected, and its retry is the youngest request. That limit is
//          `lockWaitMs` (txn/steps.ts) for a transaction, and is set in blocked-requests.ts for other requests. Clock
//          skew only changes which request counts as older.
// Tested:  test/sim/scenarios/shards/lock-contention.test.ts

import { toLatin1 } from '../../base/bytes.js';
import { invariant } from '../../base/invariant.js';
import { isBeforeEnd, type KeyRange } from '../../base/key-range.js';
import { partitionPoint } from '../../base/search.js';
import { LOCK_PRIORITY_BYTES } from '../../proto/txn.js';

/**
 * The age of a request, as a Latin-1 string that is smaller for an older one. Only the requests of one lock attempt
 * have equal priorities. The layout is `| Unix ms u48 | group u32 | counter u32 |`, all big-endian.
 */
export type LockPriority = string;

export class LockRequest {
  /** Sorted in ascending order. */
  readonly keys: readonly string[];
  /**
   * The key ranges that the request reads, writes or locks. The first key of each must also be in `keys`, because
   * `overlaps` relies on one of two overlapping ranges containing the start of the other.
   */
  readonly ranges: readonly KeyRange<string>[];
  /**
   * A transaction's lock conflicts with every overlapping request. An ordinary read or write conflicts only with such
   * locks.
   */
  readonly kind: 'lock' | 'read' | 'write';
  readonly priority: LockPriority;
  /** True if the step that releases this lock has been proposed. The lock then blocks only reads. */
  isReleasing = false;
  /** True once a lock that this request waited for has been released, which shows that the queue moves. */
  hasAdvanced = false;
  /** The requests that wait for this one. */
  readonly dependents = new Set<LockRequest>();
  /** The requests that this one waits for. */
  readonly blockers = new Set<LockRequest>();
  /** Called when the last blocker is removed. */
  onGranted: () => void = () => undefined;
  /** Called when an older request starts to wait for this granted one. It must not change the queue synchronously. */
  onWounded: () => void = () => undefined;

  constructor(
    kind: LockRequest['kind'],
    priority: LockPriority,
    keys: readonly string[],
    ranges: readonly KeyRange<string>[] = [],
  ) {
    this.kind = kind;
    this.priority = priority;
    this.keys = keys;
    this.ranges = ranges;
  }

  /** True if an older request waits for this one. */
  get isWounded(): boolean {
    return !this.isReleasing && [...this.dependents].some(({ priority }) => priority < this.priority);
  }

  waitFor(blocker: LockRequest): void {
    this.blockers.add(blocker);
    blocker.dependents.add(this);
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
    return ranges.some(({ first, end }) => {
      const key = this.#firstKeyAtOrAfter(first);
      return key !== undefined && isBeforeEnd(key, end);
    });
  }

  #firstKeyAtOrAfter(first: string): string | undefined {
    return this.keys[partitionPoint(this.keys, (key) => key < first)];
  }
}

export class LockQueue {
  /** The locks of transactions. */
  readonly #exclusive = new Set<LockRequest>();
  /** The ordinary reads and writes. */
  readonly #shared = new Set<LockRequest>();
  /**
   * Granted requests whose callbacks have not run yet. They are called in a loop instead of recursively, because a
   * callback may remove its request and so grant more.
   */
  readonly #grantedToNotify = new Set<LockRequest>();
  #isNotifying = false;
  readonly #groupId: number;
  /** The clock that priorities are based on. */
  readonly unixMs: () => number;
  #priorityCount = 0;

  constructor(groupId: number, unixMs: () => number) {
    this.#groupId = groupId;
    this.unixMs = unixMs;
  }

  /** Returns a new, unique priority for a request that started at `startedAtUnixMs`. */
  nextPriority(startedAtUnixMs = this.unixMs()): LockPriority {
    const bytes = Buffer.alloc(LOCK_PRIORITY_BYTES);
    bytes.writeUIntBE(Math.min(Math.max(Math.floor(startedAtUnixMs), 0), 2 ** 48 - 1), 0, 6);
    bytes.writeUInt32BE(this.#groupId, 6);
    bytes.writeUInt32BE(this.#priorityCount++ >>> 0, 10);
    return toLatin1(bytes);
  }

  /**
   * Adds a request, and returns true if it is granted immediately. Otherwise `onGranted` is called once no conflicting
   * request is older or granted. If `predecessor`, an earlier request of the same client session, is still queued,
   * `request` also waits for it.
   */
  enqueue(request: LockRequest, predecessor?: LockRequest): boolean {
    for (const other of request.kind === 'lock' ? [...this.#exclusive, ...this.#shared] : this.#exclusive) {
      if (other.isReleasing && request.kind !== 'read') continue;
      if (other.priority === request.priority || !other.overlaps(request)) continue;
      // The request waits for an older one, overtakes a younger one that still waits, and wounds a younger granted one.
      if (other.priority < request.priority) request.waitFor(other);
      else if (other.blockers.size > 0) other.waitFor(request);
      else {
        if (!other.isReleasing && !other.isWounded) other.onWounded();
        request.waitFor(other);
      }
    }
    if (predecessor !== undefined && this.#shared.has(predecessor)) request.waitFor(predecessor);
    this.#setOf(request).add(request);
    return request.blockers.size === 0;
  }

  /** Removes a request, whether it was granted or not. Idempotent. */
  remove(request: LockRequest): void {
    if (!this.#setOf(request).delete(request)) return;
    this.#grantedToNotify.delete(request);
    for (const other of request.blockers) other.dependents.delete(request);
    request.blockers.clear();
    this.#unblock(request, [...request.dependents]);
  }

  /**
   * Called when the step that releases a lock has been proposed. Later proposals are applied after that step, so they
   * need not wait for its commit. Reads bypass the log, and wait until the lock is removed.
   */
  unblockProposals(lock: LockRequest): void {
    lock.isReleasing = true;
    this.#unblock(
      lock,
      [...lock.dependents].filter(({ kind }) => kind !== 'read'),
    );
  }

  #unblock(blocker: LockRequest, dependents: readonly LockRequest[]): void {
    for (const other of dependents) {
      blocker.dependents.delete(other);
      other.blockers.delete(blocker);
      other.hasAdvanced ||= blocker.isReleasing;
      if (other.blockers.size === 0) this.#grantedToNotify.add(other);
    }
    if (this.#isNotifying) return;
    this.#isNotifying = true;
    for (const next of this.#grantedToNotify) {
      this.#grantedToNotify.delete(next);
      invariant(next.blockers.size === 0 && this.#setOf(next).has(next), 'a granted request is queued behind no other');
      next.onGranted();
    }
    this.#isNotifying = false;
  }

  #setOf({ kind }: LockRequest): Set<LockRequest> {
    return kind === 'lock' ? this.#exclusive : this.#shared;
  }
}
