// The leader's side of read leases. The numbered rules are in docs/internals/read-leases.md.

import type { Clock, Timer } from '../../base/clock.js';
import { deleteKeys } from '../../base/objects.js';
import type { LeaseMessage, LeaseRequest, LeaseReturn } from '../../proto/control-messages.js';
import type { GroupConf } from '../../proto/group-conf.js';
import type { Message, ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import { isUnhealthy } from '../disk-health.js';

/** A holder that delays a commit by this part of the duration gets no lease for `SLOW_HOLDER_BACKOFF` durations. */
const COMMIT_DELAY_FRACTION_MAX = 0.25;
const SLOW_HOLDER_BACKOFF = 10;

interface LeaseGrantorOptions {
  readonly raft: RaftNode;
  readonly clock: Clock;
  /** Returns the duration of a new lease, or zero if leases are off or a configuration is uncommitted (rule 7). */
  readonly grantableMs: (member: ReplicaId) => number;
  /** Returns the time that a new entry would carry, by which keys expire. */
  readonly logTime: () => number;
  /** Starts a ReadIndex round, and calls back if a quorum confirms it. */
  readonly confirmLeadership: (onConfirmed: () => void) => void;
  readonly send: (to: ReplicaId, message: LeaseMessage) => void;
  readonly scheduleReplica: () => void;
}

/** A lease that another member may be using. */
interface Lease {
  readonly member: ReplicaId;
  /** Undefined for an *inherited* lease, which an earlier leader may have granted. */
  readonly holderId: number | undefined;
  readonly durationMs: number;
  expiresAt: number;
  /** The oldest entry that a quorum has but this member lacks, and since when. */
  delayedCommit?: { readonly index: number; readonly since: number } | undefined;
}

/**
 * Grants the read leases of one term, and keeps the commit index from passing a holder. The leader's own lease is not
 * tracked, because its log has every entry. A clock that runs slowly or stops here only makes commits wait longer.
 */
export class LeaseGrantor {
  readonly term: number;
  readonly #options: LeaseGrantorOptions;
  #leases: Lease[] = [];
  /** For each slow member, the time until which it gets no lease. */
  readonly #backoffUntil = new Map<ReplicaId, number>();
  /** The holder that last returned each member's lease. Its requests that still await a ReadIndex round are refused. */
  readonly #returned = new Map<ReplicaId, number>();
  #expiryTimer: Timer | undefined;

  /** @param confs - The last committed configuration, and all later ones in the log (rule 5). */
  constructor(options: LeaseGrantorOptions, confs: readonly GroupConf[]) {
    const { raft, clock } = options;
    this.#options = options;
    this.term = raft.term;
    const durationMs = Math.max(...confs.map(({ readLeaseMs = 0 }) => readLeaseMs));
    if (durationMs === 0) return;
    const expiresAt = clock.now() + durationMs;
    for (const member of new Set(confs.flatMap(({ members }) => [...members.keys()])))
      if (member !== raft.id) this.#leases.push({ member, holderId: undefined, durationMs, expiresAt });
    this.#scheduleExpiry();
  }

  get hasHolders(): boolean {
    return this.#leases.length > 0;
  }

  /** Returns the highest index that may commit, given that a quorum has the entries up to `quorumIndex` (rule 3). */
  commitLimit(quorumIndex: number): number {
    let limit = quorumIndex;
    for (const lease of this.#leases) {
      if (lease.holderId === undefined) return 0;
      const match = this.#options.raft.matchIndexOf(lease.member);
      this.#trackDelay(lease, match, quorumIndex);
      limit = Math.min(limit, match);
    }
    return limit;
  }

  /** Releases the sender's inherited lease: a member that responds in this term has ended all older leases (rule 6). */
  onRaftMessage({ type, from, term }: Message): void {
    if (this.hasHolders && term === this.term && (type === 'appendReply' || type === 'heartbeatReply'))
      this.#release((lease) => lease.member === from && lease.holderId === undefined);
  }

  onRequest(request: LeaseRequest): void {
    if (this.#durationFor(request) > 0) this.#options.confirmLeadership(() => this.#grant(request));
  }

  onReturn({ replica, holderId }: LeaseReturn): void {
    if (this.#options.raft.conf.includes(replica)) this.#returned.set(replica, holderId);
    this.#release((lease) => lease.member === replica && lease.holderId === holderId);
  }

  /**
   * Stops waiting for removed members, which acknowledge no further entries. That is safe because a removal commits
   * only after the member's lease has ended (rules 3 and 7).
   */
  releaseRemoved({ members }: GroupConf): void {
    if (this.#backoffUntil.size + this.#returned.size > 0)
      deleteKeys((id) => !members.has(id) && !this.#options.raft.conf.includes(id), this.#backoffUntil, this.#returned);
    if (this.hasHolders) this.#release((lease) => lease.holderId !== undefined && !members.has(lease.member));
  }

  stop(): void {
    this.#expiryTimer?.cancel();
  }

  /** Returns the duration of the lease that the request may get now, or zero. */
  #durationFor({ replica, term, holderId }: LeaseRequest): number {
    const { raft, clock, grantableMs } = this.#options;
    if (raft.role !== 'leader' || raft.term !== this.term || term !== this.term) return 0;
    if (replica === raft.id) return grantableMs(replica);
    const isSlow = clock.now() < (this.#backoffUntil.get(replica) ?? Number.NEGATIVE_INFINITY);
    const isLagging = isSlow || !raft.isCaughtUp(replica) || isUnhealthy(raft.healthOf(replica));
    return isLagging || this.#returned.get(replica) === holderId ? 0 : grantableMs(replica);
  }

  #grant(request: LeaseRequest): void {
    const { raft, logTime, send } = this.#options;
    for (const lease of this.#leases) this.#backOffIfSlow(lease);
    const durationMs = this.#durationFor(request);
    if (durationMs === 0) return;
    if (request.replica !== raft.id) this.#record(request, durationMs);
    const grantFields = { durationMs, index: raft.lastIndex, logTimeHorizon: logTime() + durationMs };
    send(request.replica, { ...request, type: 'leaseGrant', ...grantFields });
  }

  #record({ replica: member, holderId }: LeaseRequest, durationMs: number): void {
    const { clock } = this.#options;
    const expiresAt = clock.now() + durationMs;
    const renewed = this.#leases.find(
      (lease) => lease.member === member && lease.holderId === holderId && lease.durationMs === durationMs,
    );
    if (renewed === undefined) this.#leases.push({ member, holderId, durationMs, expiresAt });
    else renewed.expiresAt = expiresAt;
    this.#scheduleExpiry();
  }

  #trackDelay(lease: Lease, match: number, quorumIndex: number): void {
    this.#backOffIfSlow(lease);
    if (lease.delayedCommit !== undefined && match < lease.delayedCommit.index) return;
    lease.delayedCommit = match < quorumIndex ? { index: quorumIndex, since: this.#options.clock.now() } : undefined;
  }

  #backOffIfSlow({ member, durationMs, delayedCommit }: Lease): void {
    if (delayedCommit === undefined) return;
    const now = this.#options.clock.now();
    if (now - delayedCommit.since >= COMMIT_DELAY_FRACTION_MAX * durationMs)
      this.#backoffUntil.set(member, now + SLOW_HOLDER_BACKOFF * durationMs);
  }

  #scheduleExpiry(): void {
    const { clock } = this.#options;
    this.#expiryTimer?.cancel();
    if (!this.hasHolders) return;
    const delayMs = Math.min(...this.#leases.map(({ expiresAt }) => expiresAt)) - clock.now();
    this.#expiryTimer = clock.after(Math.max(1, Math.ceil(delayMs)), () => {
      const now = clock.now();
      for (const lease of this.#leases) this.#backOffIfSlow(lease);
      this.#release((lease) => lease.expiresAt <= now);
      this.#scheduleExpiry();
    });
  }

  #release(hasEnded: (lease: Lease) => boolean): void {
    if (!this.#leases.some(hasEnded)) return;
    this.#leases = this.#leases.filter((lease) => !hasEnded(lease));
    this.#options.raft.onCommitLimitRaised();
    this.#options.scheduleReplica();
  }
}
