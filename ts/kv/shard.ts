import { EraftError } from '../base/errors.js';
import type { RaftDriver } from '../host/group.js';
import type { ReplicaListener } from '../host/group-listener.js';
import type { PendingRecord } from '../host/log/proposals.js';
import type { KvContext } from './context.js';
import { Expiry } from './expiry.js';
import { Loans } from './loans/loans.js';
import type { Gauge, Pending } from './pending.js';
import { Reads, type ReadsShared } from './reads/reads.js';
import type { Results } from './results.js';
import { LeaderHints } from './routing/leader-hints.js';
import { WaitingForLeader } from './routing/waiting.js';
import { Meter } from './splitting/meter.js';
import { ChangeFeed } from './watches/change-feed.js';
import { type WriteGauges, Writes } from './writes.js';

const GONE = 'the replica that was handling the write moved to another node. The write may have been applied';

/** The state that all shards of a node share. The budgets apply to all shards together. */
export interface ShardsShared extends WriteGauges {
  readonly waiting: Gauge;
  /** The budget for requests that wait for locked keys, or for keys from other shards. */
  readonly keyless: Gauge;
  readonly watchers: Gauge;
  /** Registers a shard that has requests waiting for a leader. It stays registered until its queue is empty. */
  readonly expectLeader: (shard: Shard) => void;
  readonly reads: ReadsShared;
  readonly results: Results;
}

/** The service's state for one local replica: its pending writes, reads, transactions and watches. */
export class Shard implements ReplicaListener<Pending> {
  readonly group: RaftDriver<Pending>;
  readonly writes: Writes;
  readonly reads: Reads;
  readonly loans: Loans;
  /** Holds the requests that need the group's leader while none is available. */
  readonly waiting: WaitingForLeader;
  readonly hints: LeaderHints;
  readonly meter: Meter;
  readonly #context: KvContext;
  readonly #shared: ShardsShared;
  readonly expiry: Expiry;
  /** Null until the first watch. */
  #feed: ChangeFeed | null = null;

  constructor(context: KvContext, shared: ShardsShared, group: RaftDriver<Pending>) {
    this.group = group;
    this.meter = new Meter(context.random);
    this.writes = new Writes(context, group, shared, this.meter);
    this.loans = new Loans({ context, group, writes: this.writes, gauge: shared.keyless });
    this.expiry = new Expiry(context, group);
    this.reads = new Reads(context, group, shared.reads, this.expiry, this.meter);
    this.waiting = new WaitingForLeader(context, shared.waiting, () => shared.expectLeader(this));
    this.hints = new LeaderHints(context.host.membership.id, group.id);
    this.#context = context;
    this.#shared = shared;
  }

  get feed(): ChangeFeed {
    const { reads, watchers } = this.#shared;
    this.#feed ??= new ChangeFeed(this.#context, this.group, reads.serving, watchers);
    return this.#feed;
  }

  onApplied(): void {
    this.expiry.onApplied();
    this.loans.onApplied();
    this.#feed?.onApplied();
  }

  beforeLeadershipTransfer(): void {
    this.expiry.keepTime();
  }

  onProposed(index: number, term: number, record: PendingRecord<Pending>): void {
    this.writes.onProposed(index, term, record);
    this.loans.onProposed(index, record.waiters);
    this.#shared.results.expect(this.writes);
  }

  onNotProposed(record: PendingRecord<Pending>, why: 'not-leader' | 'uncommitted-limit'): void {
    this.loans.onProposed(this.group.raft.lastIndex, record.waiters);
    this.writes.onNotProposed(record, why);
  }

  onReadIndex(context: number, index: number): void {
    this.reads.onRead(context, index);
  }

  onReadAborted(context: number): void {
    this.reads.onReadLost(context);
  }

  wantsResults(from: number, to: number): boolean {
    return this.writes.wantsResults(from, to);
  }

  /** Called when the replica's role, term or leader has changed. */
  onRole(): void {
    const { raft, changes } = this.group;
    if (raft.role !== 'leader') changes.failAll(() => this.hints.notLeader());
    this.writes.lose(raft.role === 'leader', raft.term);
    if (raft.role !== 'leader') this.loans.stop();
  }

  /** Fails all pending requests, because the replica has been removed from this node. */
  leave(): void {
    this.writes.lose(false, Number.POSITIVE_INFINITY);
    this.failAll((inDoubt) => (inDoubt ? new EraftError('ERAFT_OUTCOME_UNKNOWN', GONE) : this.hints.notLeader()));
  }

  failAll(error: (inDoubt: boolean) => EraftError): void {
    for (const part of [this.writes, this.reads, this.waiting, this.#feed]) part?.failAll(error);
    this.expiry.stop();
    this.loans.stop();
  }
}
