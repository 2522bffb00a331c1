// The holder's side of read leases. The numbered rules are in docs/internals/read-leases.md.
import type { Clock, Random, Timer } from '../../base/clock.js';
import type { LeaseGrant, LeaseMessage } from '../../proto/control-messages.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import type { LeaseStore } from '../../storage/index.js';

/**
 * The part of the duration that a holder uses. The rest allows for a clock that runs slower than a leader's. A time
 * daemon corrects a clock by changing its rate: chrony by up to 1/12, and Linux allows about 1/10. With one clock
 * slowed and another sped up, the ratio is 11/13 or 9/11.
 */
const USABLE_FRACTION = 0.8;
/** A lease that is in use is renewed this often per duration, so that it survives the loss of one renewal. */
const RENEWALS_PER_DURATION = 3;
/** Limits the requests of a replica whose reads keep asking for a lease that the leader does not grant. */
const REQUESTS_PER_DURATION_MAX = 4;
/** A lease is renewed for this long after its last read, so that reads stay local even if they are rare. */
const RENEW_AFTER_READ_MS = 2_000;

interface LeaseHolderOptions {
  readonly group: number;
  readonly raft: Pick<RaftNode, 'id' | 'term' | 'leader' | 'confIndex' | 'durableIndex' | 'installing' | 'termAt'>;
  /** Makes the lease visible to reading threads, and provides the clock that runs during suspend. */
  readonly store: LeaseStore;
  readonly clock: Clock;
  readonly random: Random;
  /** Returns the duration to expect of a grant, or zero if this replica must not hold a lease. */
  readonly expectedDurationMs: () => number;
  readonly send: (to: ReplicaId, message: LeaseMessage) => void;
  readonly scheduleReplica: () => void;
  /** Called when a lease begins, but not when it is renewed. */
  readonly onAcquired: () => void;
}

// SAFETY: a holder answers reads without asking the leader.
// Claim:   while `isHeld` is true, every committed entry is in the local log.
// Why:     the log has the leader's entries up to the grant (rule 4). That leader commits no later entry without this
//          replica until a full duration after the grant (rule 3). A later leader was elected after the request was
//          sent (rule 1), and waits for a full duration or a response from this replica (rule 5). The lease ends before
//          either (rules 2 and 6), and before a configuration can commit that would shorten that wait (rule 7).
// Assumes: the lease clock runs at least `USABLE_FRACTION` as fast as any leader's clock, and the replica calls
//          `endIfInvalid` before it handles each `Ready`.
// Tested:  test/unit/scenarios/read-leases.test.ts
/** Acquires and renews the read lease of one replica for as long as reads use it. */
export class LeaseHolder {
  readonly #options: LeaseHolderOptions;
  /** Tells this holder's grants from those for an earlier process, whose clock readings may mean something else. */
  #holderId: number | undefined;
  #lastRequest: { readonly term: number; readonly sentAt: number } | undefined;
  /** A grant that waits until the local log is durable up to its index. */
  #awaitingLog: LeaseGrant | undefined;
  #current: LeaseGrant | undefined;
  #renewalTimer: Timer | undefined;
  /** The leader's log time at the last grant, minus the local time at which the grant arrived. */
  #logTimeOffset = 0;
  #lastReadAt = Number.NEGATIVE_INFINITY;
  #isClosed = false;

  constructor(options: LeaseHolderOptions) {
    this.#options = options;
  }

  get isHeld(): boolean {
    const grant = this.#current;
    return grant !== undefined && this.#isValid(grant) && !this.#hasExpired(grant);
  }

  /**
   * An estimate of the leader's current log time, or 0 without a lease. A follower's own estimate counts from the
   * arrival of its last entry, and so lags after a restart.
   */
  get leaderLogTime(): number {
    return this.#current === undefined ? 0 : Math.floor(this.#options.clock.now() + this.#logTimeOffset);
  }

  /** Called for each read that wants a lease. */
  request(): void {
    this.#lastReadAt = this.#options.clock.now();
    this.#sendRequest();
  }

  /** Asks the leader for a lease or a renewal, unless leases are off or a request was sent recently. */
  #sendRequest(): void {
    const { group, raft, store, random, expectedDurationMs, send } = this.#options;
    const durationMs = expectedDurationMs();
    if (durationMs === 0 || raft.leader === 0 || this.#isClosed) return;
    const { term } = raft;
    const sentAt = Math.floor(store.now());
    const last = this.#lastRequest;
    if (last?.term === term && sentAt - last.sentAt < durationMs / REQUESTS_PER_DURATION_MAX) return;
    this.#lastRequest = { term, sentAt };
    this.#holderId ??= Math.floor(random() * Number.MAX_SAFE_INTEGER);
    send(raft.leader, { type: 'leaseRequest', group, term, replica: raft.id, holderId: this.#holderId, sentAt });
  }

  onGrant(grant: LeaseGrant): void {
    if (grant.holderId !== this.#holderId) return;
    this.#awaitingLog = grant;
    this.#logTimeOffset = grant.logTimeHorizon - grant.durationMs - this.#options.clock.now();
    this.#options.scheduleReplica();
  }

  /** Ends the lease after a change of term or configuration, or before a snapshot is installed (rules 6, 7 and 12). */
  endIfInvalid(): void {
    if (this.#current !== undefined && !this.#isValid(this.#current)) this.#end();
  }

  /** Called in each turn of the replica. Starts a granted lease once the log allows it, and renews a lease in use. */
  advance(): void {
    const grant = this.#awaitingLog;
    if (grant !== undefined && this.#hasEntryOf(grant)) {
      this.#awaitingLog = undefined;
      if (this.#isValid(grant) && !this.#hasExpired(grant)) this.#start(grant);
    }
    if (this.#current !== undefined && this.#renewalTimer === undefined) this.#renewOrExpire(this.#current);
  }

  /** Ends the lease for good, and tells the leader, so that commits do not wait for this replica (rule 12). */
  returnLease(): void {
    const { group, raft, send } = this.#options;
    this.close();
    if (this.#holderId !== undefined && raft.leader !== 0)
      send(raft.leader, { type: 'leaseReturn', group, replica: raft.id, holderId: this.#holderId });
  }

  close(): void {
    this.#isClosed = true;
    this.endIfInvalid();
  }

  #hasEntryOf({ index, term }: LeaseGrant): boolean {
    const { raft } = this.#options;
    return raft.durableIndex >= index && raft.termAt(index) === term;
  }

  #isValid({ term, index }: LeaseGrant): boolean {
    const { raft, expectedDurationMs } = this.#options;
    if (this.#isClosed || raft.installing || expectedDurationMs() === 0) return false;
    return raft.term === term && raft.confIndex <= index;
  }

  #hasExpired(grant: LeaseGrant): boolean {
    return this.#options.store.now() >= expiryOf(grant);
  }

  #start(grant: LeaseGrant): void {
    const { group, store, onAcquired } = this.#options;
    const isRenewal = this.#current !== undefined;
    this.#current = grant;
    store.start(group, expiryOf(grant), grant.logTimeHorizon, Math.max(0, this.leaderLogTime));
    if (!isRenewal) onAcquired();
  }

  #renewOrExpire(grant: LeaseGrant): void {
    const { group, store, clock, scheduleReplica } = this.#options;
    if (store.takeWasRead(group)) this.#lastReadAt = clock.now();
    if (clock.now() - this.#lastReadAt < RENEW_AFTER_READ_MS) this.#sendRequest();
    if (this.#hasExpired(grant)) this.#end();
    else
      this.#renewalTimer = clock.after(Math.ceil(grant.durationMs / RENEWALS_PER_DURATION), () => {
        this.#renewalTimer = undefined;
        scheduleReplica();
      });
  }

  #end(): void {
    this.#current = undefined;
    this.#renewalTimer?.cancel();
    this.#renewalTimer = undefined;
    this.#options.store.end(this.#options.group);
  }
}

/** Returns the end of a lease on the holder's lease clock (rule 2). */
function expiryOf({ sentAt, durationMs }: LeaseGrant): number {
  return sentAt + Math.floor(USABLE_FRACTION * durationMs);
}
