import { EraftError } from '../../base/errors.js';
import { invariant } from '../../base/invariant.js';
import { KiB } from '../../base/limits.js';
import { NumberMap } from '../../base/number-map.js';
import type { Pool } from '../../base/pool.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import { FRAME_HEADER_BYTES, frameBody } from '../../proto/frame.js';
import { decodeReadKeys, type ReadSummary, readsUndeclaredKeys, setRedisLogTime } from '../../proto/read-batch.js';
import { decodeScanRequest } from '../../proto/scan-frames.js';
import { copySlice } from '../../proto/table-reader.js';
import type { KeyExpiry } from '../expiry.js';
import type { InternalClient } from '../internal-client.js';
import type { NodeDeps } from '../node-deps.js';
import { costIn, type PendingRequest } from '../pending-request.js';
import type { LoadMeter } from '../split/load-meter.js';
import type { LeasedReads } from './leased-reads.js';
import { checkLocalReadsAllowed, currentLogTime } from './local-reads.js';
import { ReadsAwaitingExpiry } from './overdue-reads.js';
import type { ReadBarrier } from './plain-reads.js';
import type { ReadExecutor } from './read-executor.js';
import { NO_TERM, type PendingScan, type QueuedPlainRead, ReadRound } from './read-round.js';
import { type RevisionWaits, readKeyCoverage, scanKeyCoverage } from './revision-waits.js';
import { UnappliedWrites } from './unapplied-writes.js';

/**
 * The maximum number of rounds that await a ReadIndex response. Each holds a buffer. While the quorum is slow or
 * unreachable, further reads accumulate in the open round, which has not been sent yet.
 */
const ROUNDS_MAX = 64;
/** The most request bytes of one round whose keys are compared with the unapplied writes. Further reads wait. */
const COMPARED_READ_BYTES_MAX = 64 * KiB;

interface ReadQueueDeps extends NodeDeps<'cluster' | 'turns' | 'bufferPool' | 'log' | 'stateMachine' | 'counters'> {
  readonly executor: ReadExecutor;
  readonly client: InternalClient;
  readonly readPool: Pool;
  /** Creates the request for a plain read that has to wait. */
  readonly toRequest: (read: QueuedPlainRead) => PendingRequest;
  /** The queues that the node processes in every turn, until they are idle. */
  readonly activeReads: Set<ReadQueue>;
  /** The stale reads that wait for their minimum revision to be applied. */
  readonly revisionWaits: RevisionWaits;
  readonly leasedReads: LeasedReads;
  readonly expiry: KeyExpiry;
  /** Measures the shard's load, for automatic splits. */
  readonly meter: LoadMeter;
}

/**
 * Queues the point reads and scans of one group. The linearizable reads of one event-loop turn form a round, which is
 * confirmed by one ReadIndex request and then executed (read-executor.ts). Stale reads skip the confirmation, but may
 * have to wait for a minimum revision. A read lease also replaces the confirmation (leased-reads.ts).
 *
 * SAFETY: linearizable reads.
 * Claim:   a read sees every write that was acknowledged before the read was sent.
 * Why:     the reads of one turn share a ReadIndex request, which is issued after all of them have arrived. The Raft
 *          core returns an index once a quorum has confirmed this leader after the request (raft/read-only.ts). The
 *          reads run when that index has been applied, not merely handed to the apply thread. If leadership is lost in
 *          between, the result would still be correct. The read is rejected anyway, so that the argument does not
 *          depend on a later leader (see etcd-io/etcd#20418 for a bug caused by a missing check here).
 * Tested:  test/unit/kv/linearizable.test.ts
 */
export class ReadQueue {
  readonly #deps: ReadQueueDeps;
  readonly #replica: ReplicaHandle;
  readonly #overdue: ReadsAwaitingExpiry;
  readonly #awaitingReadIndex = new NumberMap<ReadRound>(); // keyed by read id
  #openRound: ReadRound | null = null; // the linearizable reads of this turn
  #openLocalRound: ReadRound | null = null; // the stale reads of this turn, and those that a lease covers
  #confirmed: ReadRound[] = []; // waiting for apply, in index order
  #nextReadId = 1;
  /** The index of the last entry with a range deletion that this replica has proposed. */
  #lastRangeDeletionIndex = 0;
  /** Created when a read would have to wait for slow entries. */
  #unappliedWrites: UnappliedWrites | undefined;

  constructor(deps: ReadQueueDeps, replica: ReplicaHandle) {
    this.#deps = deps;
    this.#replica = replica;
    this.#overdue = new ReadsAwaitingExpiry(replica, deps.client, () => this.#markActive());
  }

  /** True if no read is queued or waiting. */
  get isIdle(): boolean {
    const hasOpenRound = this.#openRound !== null || this.#openLocalRound !== null;
    const isWaiting = this.awaitsApply || !this.#overdue.isEmpty || !this.#deps.revisionWaits.isEmpty;
    return !hasOpenRound && this.#awaitingReadIndex.size === 0 && !isWaiting;
  }

  /** True if a linearizable read waits for committed entries to be applied. */
  get awaitsApply(): boolean {
    return this.#confirmed.length > 0 || this.#deps.leasedReads.isWaiting;
  }

  /**
   * Adds a plain read to this turn's round, and returns true, unless it must be a request because of its client or a
   * full pool. The replica must be an established leader.
   */
  tryAddPlainRead(read: QueuedPlainRead): boolean {
    const { readPool, counters, meter, executor } = this.#deps;
    const { frame, summary, requester } = read;
    const cost = this.#costOf(read);
    if (executor.expectsLargeResponse(requester) || !readPool.admits(cost, read)) return false;
    readPool.adjust(cost, read, 1);
    meter.onRead(frameBody(frame), summary.keyCount);
    counters.reads++;
    counters.readKeys += summary.keyCount;
    const round = this.#linearizableRound();
    round.keyCount += summary.keyCount;
    if (round.plainReads.push(read) === 1) this.#markActive();
    return true;
  }

  #costOf({ frame }: QueuedPlainRead): number {
    return costIn(this.#deps.readPool, frame.length - FRAME_HEADER_BYTES);
  }

  /** Removes the plain reads from a round, and from the pool. */
  #takePlainReads(round: ReadRound): QueuedPlainRead[] {
    const reads = round.plainReads;
    round.plainReads = [];
    for (const read of reads) this.#deps.readPool.adjust(-this.#costOf(read), read, -1);
    return reads;
  }

  /** Makes requests of plain reads. They keep their round, because its ReadIndex request follows their arrival. */
  #convertToRequests(round: ReadRound, reads = this.#takePlainReads(round)): ReadRound {
    const { toRequest, readPool, expiry } = this.#deps;
    for (const read of reads) {
      const pending = toRequest(read);
      const body = frameBody(read.frame);
      if (read.summary.hasRedisCommands) setRedisLogTime(body, currentLogTime(this.#replica));
      pending.charge(readPool, body.length);
      this.#addLinearizableRead(round, body, pending, round === this.#openRound ? expiry.dueCutoff : round.dueCutoff);
    }
    return round;
  }

  /** Turns the waiting plain reads into requests, whose deadlines are then enforced. Called once per tick. */
  convertPlainReads(): void {
    for (const round of this.#rounds) this.#convertToRequests(round);
  }

  get #rounds(): ReadRound[] {
    const unconfirmed = this.#awaitingReadIndex.entries().map(([, round]) => round);
    return [...unconfirmed, ...this.#confirmed, this.#openRound, this.#openLocalRound].filter(
      (round) => round !== null,
    );
  }

  /**
   * Takes a linearizable read if the replica's lease covers it. Returns false if it must go to the leader's `addRead`.
   * `frame` is valid only during the call.
   */
  tryAddLeasedRead(frame: Uint8Array, { keyCount }: ReadSummary, pending: PendingRequest): boolean {
    const { leasedReads, counters, meter } = this.#deps;
    const step = leasedReads.check(frame, pending);
    if (step === 'leader') return false;
    const body = frameBody(frame);
    if (!this.#admit(pending, body.length)) return true;
    if (step === 'wait') leasedReads.wait(frame, pending);
    else {
      if (this.#replica.role === 'leader') meter.onRead(body, keyCount);
      counters.reads++;
      counters.readKeys += keyCount;
      counters.leaseReads += keyCount;
      this.#addToRound(this.#localRound(), body, pending);
    }
    this.#markActive();
    return true;
  }

  /**
   * Queues a ReadBatch. `body` is valid only during the call. A stale read waits until the shard has applied
   * `minRevision`. Linearizable reads ignore it, because they see all committed writes.
   */
  addRead(body: Uint8Array, { linearizable, minRevision, keyCount }: ReadSummary, pending: PendingRequest): void {
    if (!this.#admit(pending, body.length)) return;
    if (linearizable) this.#deps.meter.onRead(body, keyCount);
    this.#deps.counters.reads++;
    this.#deps.counters.readKeys += keyCount;
    if (linearizable) {
      const round = this.#linearizableRound();
      round.keyCount += keyCount;
      this.#addLinearizableRead(round, body, pending, this.#deps.expiry.dueCutoff);
    } else if (this.#hasApplied(minRevision)) this.#addToRound(this.#localRound(), body, pending);
    else {
      const copy = copySlice(body, 0, body.length);
      // A split may move the keys to another shard while the read waits.
      const resume = (): void => this.#addToRound(this.#localRound(), copy, pending);
      this.#deps.revisionWaits.add({ pending, minRevision, coversKeys: readKeyCoverage(copy), resume });
    }
    this.#markActive();
  }

  /**
   * Queues a ScanRequest. `body` is valid only during the call.
   *
   * @param minRevision - As in `addRead`. `NEVER_WAIT` for a scan of an open read snapshot.
   * @param onSnapshotMissing - Called if the read snapshot is not on this node. Returns true if it has handled the
   *   request.
   */
  addScan(
    body: Uint8Array,
    linearizable: boolean,
    minRevision: number,
    pending: PendingRequest,
    onSnapshotMissing: (() => boolean) | null,
  ): void {
    if (!this.#admit(pending, body.length)) return;
    if (linearizable) this.#deps.meter.onScan(body);
    this.#deps.counters.scans++;
    const scan = { pending, body: copySlice(body, 0, body.length), onSnapshotMissing };
    if (linearizable) this.#addLinearizableScan(scan);
    else if (this.#hasApplied(minRevision)) this.#localRound().scans.push(scan);
    else {
      const resume = (): void => void this.#localRound().scans.push(scan);
      this.#deps.revisionWaits.add({ pending, minRevision, coversKeys: scanKeyCoverage(scan.body), resume });
    }
    this.#markActive();
  }

  /** Joins this turn's ReadIndex round without a read. The replica must be the leader. */
  addBarrier(onEnded: (barrier: ReadBarrier | undefined) => void): void {
    const { dueCutoff } = this.#deps.expiry;
    this.#replica.lease.request();
    this.#linearizableRound().barriers.push((index) =>
      onEnded(index === undefined ? undefined : { index, dueCutoff, logTime: currentLogTime(this.#replica) }),
    );
    this.#markActive();
  }

  #addLinearizableRead(round: ReadRound, body: Uint8Array, pending: PendingRequest, dueCutoff?: number): void {
    this.#addToRound(round, body, pending);
    if (dueCutoff === undefined) return;
    const copy = copySlice(body, 0, body.length);
    const resume = (): void => {
      this.#addToRound(this.#linearizableRound(), copy, pending);
      this.#markActive();
    };
    this.#overdue.waitIfOverdue({ pending, opensSnapshot: false, resume }, dueCutoff);
  }

  #addLinearizableScan(scan: PendingScan): void {
    const { pending, body } = scan;
    const { dueCutoff } = this.#deps.expiry;
    const enqueue = (): void => {
      this.#linearizableRound().scans.push(scan);
      this.#markActive();
    };
    enqueue();
    if (dueCutoff === undefined) return;
    const { snapshot, redis } = decodeScanRequest(body);
    // A Redis reply is read in parts only after an ordinary read of its key, which has waited if necessary.
    if (redis === undefined)
      this.#overdue.waitIfOverdue({ pending, opensSnapshot: snapshot.type === 'open', resume: enqueue }, dueCutoff);
  }

  /**
   * Issues one ReadIndex request for all linearizable reads of this turn. They wait instead if too many rounds are in
   * flight. A leader with a read lease needs no request.
   */
  requestReadIndex(): void {
    const round = this.#openRound;
    if (round === null || this.#awaitingReadIndex.size >= ROUNDS_MAX) return;
    this.#openRound = null;
    const replica = this.#replica;
    const readId = this.#nextReadId++;
    round.term = replica.term;
    round.readIndex = replica.commitIndex;
    if (round.plainReads.length > 0) round.dueCutoff = this.#deps.expiry.dueCutoff;
    if (this.#deps.leasedReads.confirmsCommitIndex()) {
      this.#deps.counters.leaseReads += round.keyCount;
      this.#confirm(round, replica.commitIndex);
      return;
    }
    this.#awaitingReadIndex.add(readId, round);
    if (replica.readIndex(readId)) this.#deps.counters.readIndexRounds++;
    else this.onReadAborted(readId);
  }

  onReadIndex(readId: number, index: number): void {
    const round = this.#awaitingReadIndex.remove(readId);
    if (round === undefined) return;
    // The open round may have been held back by `ROUNDS_MAX`.
    if (this.#openRound !== null) this.#deps.turns.requestDataTurn();
    this.#confirm(round, index);
  }

  /** Sets the round's read index. Before this call, `round.readIndex` is the commit index at its ReadIndex request. */
  #confirm(round: ReadRound, index: number): void {
    invariant(round.term !== NO_TERM, 'a linearizable round depends on the leadership in its term');
    invariant(
      round.readIndex <= index,
      'a read index includes all entries that were committed before its request: committed, read index',
      round.readIndex,
      index,
    );
    round.readIndex = index;
    this.#confirmed.push(round);
  }

  onReadAborted(readId: number): void {
    const round = this.#awaitingReadIndex.remove(readId);
    if (round !== undefined) this.#deps.executor.rejectNotLeader(this.#convertToRequests(round));
    if (this.#openRound !== null) this.#deps.turns.requestDataTurn();
  }

  onRangeDeletionProposed(index: number): void {
    this.#lastRangeDeletionIndex = index;
  }

  /** Frees the keys of entries that have now been applied. */
  onApplied(): void {
    if (this.#unappliedWrites?.appliedIndex !== this.#replica.appliedIndex) this.#unappliedWrites = undefined;
  }

  /** Ends the waits of reads that have waited too long or lost their client. Called once per tick. */
  sweep(): void {
    this.#deps.revisionWaits.sweep();
    this.#deps.leasedReads.tick();
    this.#overdue.tick();
  }

  /**
   * Passes the rounds that are ready to the executor. If reads are waiting for committed entries, asks the replica to
   * apply them immediately, and returns true.
   */
  serve(): boolean {
    const replica = this.#replica;
    const { executor } = this.#deps;
    this.#deps.leasedReads.resumeReady();
    this.#serveLocalRound();
    if (!replica.damage.canApply) this.#stopWaitingForApply();
    // A round is invalid if the replica has stopped or lost its leadership. Pass it on at once, for the executor to
    // reject: a leader that stepped down because of a disk problem may never apply the round's index.
    for (let round = this.#confirmed[0]; round !== undefined; round = this.#confirmed[0]) {
      if (round.readIndex > replica.appliedIndex && !round.isInvalid) break;
      this.#confirmed.shift();
      if (round.plainReads.length > 0)
        this.#convertToRequests(round, executor.servePlainReads(round, this.#takePlainReads(round)));
      if (round.hasRequests) executor.add(round);
    }
    if (this.#confirmed.length > 0 && this.#isApplySlow) this.#serveUnaffectedReads();
    // Applying early causes many small RocksDB writes, so do it only if a read waits for an entry that is already in
    // the log.
    if (!this.awaitsApply && this.#deps.revisionWaits.lowestAwaited > replica.lastRevision) return false;
    if (!replica.hasEntriesToApply) return false;
    replica.applyNow();
    return true;
  }

  get #isApplySlow(): boolean {
    return this.#lastRangeDeletionIndex > this.#replica.appliedIndex || this.#deps.cluster.progress.isApplyReadingDisk;
  }

  // SAFETY: damage has stopped the replica, so it will never apply the read index.
  // Claim:   a read that is served anyway sees every write that any client has observed.
  // Why:     the replica has been its group's only member since an entry that it has applied, so only this node can
  //          have revealed a later entry. It has revealed none after `lastObservableIndex`.
  // Tested:  test/sim/scenarios/store-damage.test.ts
  #stopWaitingForApply(): void {
    const { damage, conf, confIndex, appliedIndex } = this.#replica;
    const lastObservableIndex = damage.state.kind === 'stopped' ? damage.state.lastObservableIndex : undefined;
    for (const round of this.#confirmed.splice(0)) {
      this.#convertToRequests(round);
      if (lastObservableIndex !== undefined && conf.members.size === 1)
        round.readIndex = Math.max(lastObservableIndex, confIndex);
      if (round.readIndex <= appliedIndex) this.#confirmed.push(round);
      else this.#deps.executor.failRound(round, (pending) => pending.reject(damage.readError()));
    }
  }

  /**
   * Serves the confirmed point reads whose keys no unapplied entry changes. A range deletion, or an entry that reads
   * from disk, can take a hundred milliseconds to execute, and these reads need not wait for it. Each round is examined
   * only once, which bounds the work per read.
   *
   * SAFETY: a read may run before its read index has been applied.
   * Claim:   it returns the same entries as it would at its read index, or at a later index.
   * Why:     no command from the applied index up to the commit index, which is at least the read index, writes, locks
   *          or moves its keys. Entries also advance log time, but no key expires by the time of the last one. The
   *          next expiry is that of the executed state, where the keys have the same TTLs, because only committed
   *          entries are executed. A no-op entry can add downtime to TTL time, so all reads wait for one.
   * Assumes: clients do not take the revision of a whole `ReadResult` for the shard's latest revision.
   * Tested:  test/unit/kv/reads-during-deletion.test.ts
   */
  #serveUnaffectedReads(): void {
    const { appliedIndex: applied, groupId, commitIndex, logTime, isEstablishedLeader } = this.#replica;
    if (!isEstablishedLeader || this.#confirmed.at(-1)?.isExamined === true) return;
    if (this.#deps.stateMachine.nextExpiry(groupId) <= logTime.last) return;
    this.#unappliedWrites ??= new UnappliedWrites(this.#deps.log, groupId, applied);
    const writes = this.#unappliedWrites;
    if (!writes.extendTo(commitIndex)) return;
    this.#confirmed = this.#confirmed
      .map((round) => (round.isExamined ? round : this.#serveUnaffectedReadsOf(this.#convertToRequests(round), writes)))
      .filter(({ reads, scans }) => reads.length + scans.length > 0);
  }

  /** Returns a new round with the reads and scans that must still wait. */
  #serveUnaffectedReadsOf(round: ReadRound, writes: UnappliedWrites): ReadRound {
    const { commitIndex, appliedIndex } = this.#replica;
    invariant(
      round.isInvalid || (writes.appliedIndex <= appliedIndex && round.readIndex <= commitIndex),
      'the compared entries include all unapplied ones up to the read index: first, applied, read index',
      writes.appliedIndex + 1,
      appliedIndex,
      round.readIndex,
    );
    const ready = this.#newRound(round.term);
    const waiting = this.#newRound(round.term);
    waiting.readIndex = round.readIndex;
    waiting.isExamined = true;
    // A read barrier names no keys, so it would have to wait for all entries. Failing it makes its listener thread send
    // the reads as requests, whose keys can be compared.
    round.endBarriers(undefined);
    for (const scan of round.scans) waiting.scans.push(scan);
    let bytesLeft = COMPARED_READ_BYTES_MAX;
    round.forEachUnserved((pending, tag, body) => {
      const isCompared = body.length <= bytesLeft;
      if (isCompared) bytesLeft -= body.length;
      (isCompared && isUnaffected(body, writes) ? ready : waiting).addRead(body, tag, pending);
    });
    round.slab.clear();
    if (ready.reads.length > 0) this.#deps.executor.add(ready);
    return waiting;
  }

  /** Fails all queued reads. */
  failAll(makeError: (inDoubt: boolean) => EraftError): void {
    const fail = (pending: PendingRequest): void => pending.fail(makeError(/* inDoubt */ false));
    for (const round of this.#rounds) {
      this.#deps.executor.failRound(round, fail);
      // `#convertToRequests` would look for expired keys in the store, which may no longer be readable.
      for (const read of this.#takePlainReads(round)) fail(this.#deps.toRequest(read));
    }
    this.#deps.revisionWaits.failAll(() => makeError(/* inDoubt */ false));
    this.#deps.leasedReads.failAll(fail);
    this.#overdue.failAll(fail);
    this.#awaitingReadIndex.clear();
    this.#openRound = null;
    this.#openLocalRound = null;
    this.#confirmed = [];
  }

  #hasApplied(revision: number): boolean {
    return revision <= this.#deps.revisionWaits.appliedRevision;
  }

  /** Counts the request against `readPool` and returns true, or rejects it and returns false. */
  #admit(pending: PendingRequest, bytes: number): boolean {
    const { cluster, readPool } = this.#deps;
    let error = checkLocalReadsAllowed(cluster);
    if (error === null && !pending.fitsIn(readPool, bytes))
      error = new EraftError(
        'ERAFT_OVERLOADED',
        `too many pending reads on this node (${readPool.items}). Retry later`,
      );
    if (error === null) pending.charge(readPool, bytes);
    else pending.reject(error);
    return error === null;
  }

  #addToRound(round: ReadRound, body: Uint8Array, pending: PendingRequest): void {
    round.addRead(body, this.#deps.executor.registerCompletion(pending, round), pending);
  }

  #serveLocalRound(): void {
    this.#deps.revisionWaits.resumeReady();
    const round = this.#openLocalRound;
    if (round === null || this.#deps.expiry.isDowntimePending) return;
    this.#openLocalRound = null;
    this.#deps.executor.add(round);
  }

  #linearizableRound(): ReadRound {
    this.#openRound ??= this.#newRound();
    return this.#openRound;
  }

  #localRound(): ReadRound {
    this.#openLocalRound ??= this.#newRound();
    return this.#openLocalRound;
  }

  /** A linearizable round gets its term only later, in `requestReadIndex`. */
  #newRound(term = NO_TERM): ReadRound {
    return new ReadRound(this.#replica, this.#deps.bufferPool, term);
  }

  #markActive(): void {
    this.#deps.activeReads.add(this);
    this.#deps.turns.requestDataTurn();
  }
}

function isUnaffected(readBatch: Uint8Array, writes: UnappliedWrites): boolean {
  try {
    if (readsUndeclaredKeys(readBatch)) return false;
    return !decodeReadKeys(readBatch).some((key) => writes.mayChange(key));
  } catch {
    return false; // The batch is malformed. The storage engine will reject it.
  }
}
