// Linearizable reads under a read lease. The numbered rules are in docs/internals/read-leases.md.

import { invariant } from '../../base/invariant.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { frameBody } from '../../proto/frame.js';
import { copySlice } from '../../proto/table-reader.js';
import type { LeaseStore } from '../../storage/index.js';
import type { PendingRequest } from '../pending-request.js';
import type { Router } from '../routing/router.js';

/** A read stops waiting for the local state machine after this many ticks, and goes to the leader. */
const WAIT_TICKS_MAX = 2;

interface WaitingRead {
  readonly frame: Uint8Array;
  readonly pending: PendingRequest;
  readonly index: number;
  ticks: number;
}

/**
 * Decides which linearizable reads a replica's read lease covers, and holds those that wait until a committed write of
 * their keys is applied. A read waits at most once, so writes cannot starve it.
 */
export class LeasedReads {
  readonly #replica: ReplicaHandle;
  readonly #leases: LeaseStore;
  readonly #router: Router;
  readonly #hasWaited = new WeakSet<PendingRequest>();
  /** In index order. */
  readonly #waiting: WaitingRead[] = [];

  constructor(replica: ReplicaHandle, leases: LeaseStore, router: Router) {
    this.#replica = replica;
    this.#leases = leases;
    this.#router = router;
  }

  get isWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  /**
   * SAFETY: a leader's lease replaces a ReadIndex round.
   * Claim:   if this returns true, no entry after the replica's commit index is committed.
   * Why:     a later leader commits nothing while the lease is usable (rules 5 and 6), and an established leader has
   *          committed the entries of all earlier terms.
   * Tested:  test/unit/kv/leased-reads.test.ts
   */
  confirmsCommitIndex(): boolean {
    const { lease, isEstablishedLeader, groupId } = this.#replica;
    return lease.isHeld && isEstablishedLeader && this.#leases.tryUse(groupId);
  }

  /**
   * Asks for a lease, and returns how the read in `frame` can proceed: from the applied state, after `wait`, or on the
   * leader as without a lease. native/core/src/engine/leases.rs has the safety argument.
   */
  check(frame: Uint8Array, pending: PendingRequest): 'ready' | 'wait' | 'leader' {
    const replica = this.#replica;
    const isLeader = replica.role === 'leader';
    // The sender takes this replica for the leader, and must learn that it is not.
    if (pending.mustNotForward && !isLeader) return 'leader';
    replica.lease.request();
    if (!replica.lease.isHeld) return 'leader';
    const check = this.#leases.checkRead(replica.groupId, frameBody(frame));
    if (check.kind === 'ready') return 'ready';
    // Only the leader knows whether an entry after this replica's commit index is committed.
    if (isLeader || check.kind === 'refused' || check.index > replica.commitIndex) return 'leader';
    return this.#hasWaited.has(pending) ? 'leader' : 'wait';
  }

  /** Holds the read until the committed entries are applied. It is then routed, and thus checked, again. */
  wait(frame: Uint8Array, pending: PendingRequest): void {
    invariant(!this.#hasWaited.has(pending), 'a read under a lease waits at most once');
    this.#hasWaited.add(pending);
    const index = this.#replica.commitIndex;
    this.#waiting.push({ frame: copySlice(frame, 0, frame.length), pending, index, ticks: 0 });
  }

  resumeReady(): void {
    if (this.isWaiting) this.#resumeWhile(({ index }) => index <= this.#replica.appliedIndex);
  }

  tick(): void {
    for (const read of this.#waiting) read.ticks++;
    this.#resumeWhile(({ ticks }) => ticks >= WAIT_TICKS_MAX);
  }

  failAll(fail: (pending: PendingRequest) => void): void {
    for (const { pending } of this.#waiting.splice(0)) fail(pending);
  }

  #resumeWhile(isDue: (read: WaitingRead) => boolean): void {
    const end = this.#waiting.findIndex((read) => !isDue(read));
    const due = this.#waiting.splice(0, end < 0 ? this.#waiting.length : end);
    for (const { frame, pending } of due) this.#router.reroute(frame, pending);
  }
}
