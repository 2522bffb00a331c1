import { EraftError } from '../../base/errors.js';
import { NumberMap } from '../../base/number-map.js';
import type { RaftDriver } from '../../host/group.js';
import type { ReadSummary } from '../../proto/read-batch.js';
import { copySlice } from '../../proto/table.js';
import type { KvContext } from '../context.js';
import type { Expiry } from '../expiry.js';
import { keysOfRead, keysOfScan } from '../keys-asked.js';
import type { Gauge, Pending } from '../pending.js';
import type { Meter } from '../splitting/meter.js';
import { RevisionWaits } from './revision-waits.js';
import { Round } from './round.js';
import { type ReadServing, stateRefusal } from './serving.js';

/**
 * The maximum number of ReadIndex rounds in flight, each of which holds a buffer. While the quorum is slow or
 * unreachable, further reads accumulate in one open round.
 */
const ROUNDS_MAX = 64;

// SAFETY: linearizable reads.
// Claim:   a read sees every write that was acknowledged before the read was sent.
// Why:     the reads of one turn share a ReadIndex request, which is issued after all of them have arrived. The Raft
//          core returns an index once a quorum has confirmed this leader after the request (raft/leadership.ts). The
//          reads run when that index has been applied, not merely handed to the apply thread. If leadership is lost in
//          between, the result would still be correct. The read is rejected anyway, so that the argument does not
//          depend on a later leader (see etcd-io/etcd#20418 for a bug caused by a missing check here).
// Tested:  test/kv/linearizable.test.ts
/** The state that the read queues of all groups share. */
export interface ReadsShared {
  readonly serving: ReadServing;
  readonly gauge: Gauge;
  /**
   * The budget for reads that wait because of their client: for a requested revision, or for send capacity. It is
   * separate, so that these reads cannot crowd out others.
   */
  readonly aside: Gauge;
  /** Registers a read queue to be processed in every turn until it is idle. */
  readonly expect: (reads: Reads) => void;
}

/**
 * The point reads and scans of one group. They are batched per turn, confirmed by one ReadIndex round, and then
 * executed (reads/serving.ts).
 */
export class Reads {
  readonly #shared: ReadsShared;
  readonly #context: KvContext;
  readonly #group: RaftDriver<Pending>;
  readonly #asked = new NumberMap<Round>(); // keyed by read id
  #gathering: Round | null = null; // the linearizable reads of this turn
  #stale: Round | null = null; // the stale reads of this turn
  #confirmed: Round[] = []; // waiting for apply, in index order
  readonly #waits: RevisionWaits;
  readonly #expiry: Expiry;
  readonly #meter: Meter;
  #nextContext = 1;

  constructor(context: KvContext, group: RaftDriver<Pending>, shared: ReadsShared, expiry: Expiry, meter: Meter) {
    this.#meter = meter;
    this.#expiry = expiry;
    this.#context = context;
    this.#group = group;
    this.#shared = shared;
    this.#waits = new RevisionWaits(context, group, shared.aside);
  }

  /** True if no read is queued or waiting. */
  get isIdle(): boolean {
    const isOpen = this.#gathering !== null || this.#stale !== null;
    return !isOpen && this.#asked.size + this.#confirmed.length === 0 && this.#waits.isEmpty;
  }

  /**
   * Queues a ReadBatch. `body` is valid only during the call. Linearizable reads ignore `minRevision`, because they see
   * all committed writes.
   */
  takeRead(body: Uint8Array, { linearizable, minRevision, keyCount }: ReadSummary, pending: Pending): void {
    if (!this.#admit(pending, body.length)) return;
    if (linearizable) this.#meter.onRead(body, keyCount);
    this.#context.counters.reads++;
    this.#context.counters.readKeys += keyCount;
    if (linearizable) this.#put(this.#ofTurn(), body, pending);
    else if (this.#has(minRevision)) this.#put(this.#staleOfTurn(), body, pending);
    else {
      const copy = copySlice(body, 0, body.length);
      const go = (): void => this.#put(this.#staleOfTurn(), copy, pending);
      this.#waits.add({ pending, minRevision, keys: keysOfRead(copy), go });
    }
    this.#expect();
  }

  /**
   * Queues a ScanRequest. `body` is valid only during the call.
   *
   * @param minRevision - Pass -1 for a scan of a read snapshot that is already open.
   * @param onSnapshotMissing - Called if the read snapshot is not on this node. Returns true if it has handled the
   *   request.
   */
  takeScan(
    body: Uint8Array,
    linearizable: boolean,
    minRevision: number,
    pending: Pending,
    onViewLost: (() => boolean) | null,
  ): void {
    if (!this.#admit(pending, body.length)) return;
    if (linearizable) this.#meter.onScan(body);
    this.#context.counters.scans++;
    const scan = { pending, body: copySlice(body, 0, body.length), onViewLost };
    if (linearizable) this.#ofTurn().scans.push(scan);
    else if (this.#has(minRevision)) this.#staleOfTurn().scans.push(scan);
    else {
      const go = (): void => void this.#staleOfTurn().scans.push(scan);
      this.#waits.add({ pending, minRevision, keys: keysOfScan(scan.body), go });
    }
    this.#expect();
  }

  /** Issues one ReadIndex request for all linearizable reads of this turn. */
  ask(): void {
    const round = this.#gathering;
    if (round === null || this.#asked.size >= ROUNDS_MAX || this.#expiry.holdsReads()) return;
    this.#gathering = null;
    const { raft } = this.#group;
    const context = this.#nextContext++;
    round.term = raft.term;
    if (!raft.readIndex(context)) {
      this.#shared.serving.lose(round);
      return;
    }
    this.#context.counters.readRounds++;
    this.#asked.add(context, round);
  }

  onRead(context: number, index: number): void {
    const round = this.#asked.remove(context);
    if (round === undefined) return;
    if (this.#gathering !== null) this.#group.schedule(); // the open round may have been waiting for a free slot
    round.index = index;
    this.#confirmed.push(round);
  }

  onReadLost(context: number): void {
    const round = this.#asked.remove(context);
    if (round !== undefined) this.#shared.serving.lose(round);
    if (this.#gathering !== null) this.#group.schedule();
  }

  /** Called once per tick. */
  sweep(): void {
    this.#waits.sweep();
  }

  /**
   * Passes the rounds that are ready to the executor, and requests an apply if reads are waiting for one. Returns
   * whether it requested an apply.
   */
  serve(): boolean {
    const group = this.#group;
    const { applier } = group;
    this.#serveStale();
    // Reject an invalid round without waiting: a leader that stepped down because of its disk may never apply the
    // round's index.
    for (let round = this.#confirmed[0]; round !== undefined; round = this.#confirmed[0]) {
      if (round.index > applier.applied && !round.isLost) break;
      this.#confirmed.shift();
      this.#shared.serving.add(round);
    }
    // A wait for a revision that is not in the log yet must not force frequent small apply batches.
    if (this.#confirmed.length === 0 && this.#waits.least > group.lastRevision) return false;
    if (applier.isIdle) return false;
    group.applyNow();
    return true;
  }

  failAll(error: (inDoubt: boolean) => EraftError): void {
    const asked = this.#asked.entries().map(([, round]) => round);
    const rounds = [...asked, ...this.#confirmed, this.#gathering, this.#stale];
    const fail = (pending: Pending): void => pending.fail(error(false));
    for (const round of rounds) if (round !== null) this.#shared.serving.fail(round, fail);
    this.#waits.failAll(() => error(false));
    this.#asked.clear();
    this.#gathering = null;
    this.#stale = null;
    this.#confirmed = [];
  }

  #has(revision: number): boolean {
    return revision <= this.#waits.revision;
  }

  #admit(pending: Pending, bytes: number): boolean {
    const refusal = stateRefusal(this.#context.host);
    if (refusal !== null) {
      this.#context.reject(pending, refusal);
      return false;
    }
    const { gauge } = this.#shared;
    if (gauge.admits(bytes)) {
      pending.charge(gauge, bytes);
      return true;
    }
    const { frames } = gauge;
    this.#context.reject(
      pending,
      new EraftError('ERAFT_OVERLOADED', `too many pending reads on this node (${frames}). Retry later`),
    );
    return false;
  }

  #put(round: Round, body: Uint8Array, pending: Pending): void {
    round.put(body, this.#shared.serving.tagFor(pending, round), pending);
  }

  #serveStale(): void {
    this.#waits.release();
    const round = this.#stale;
    this.#stale = null;
    if (round !== null) this.#shared.serving.add(round);
  }

  #ofTurn(): Round {
    this.#gathering ??= this.#newRound();
    return this.#gathering;
  }

  #staleOfTurn(): Round {
    this.#stale ??= this.#newRound();
    return this.#stale;
  }

  #newRound(): Round {
    return new Round(this.#group, this.#context.host.bufferPool, 0);
  }

  #expect(): void {
    this.#shared.expect(this);
    this.#group.schedule();
  }
}
