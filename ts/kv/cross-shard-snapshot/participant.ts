// Runs the steps of a cross-shard snapshot (probe, drain, pin and validate) on the shards that this node leads. Such a
// snapshot is a point-in-time view made of one pinned RocksDB read snapshot per shard. The node that drives the steps
// is its coordinator. See coordinator.ts for their order and the safety argument.
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { type PinnedShard, type SnapshotStep, toHex } from '../../proto/cross-shard-snapshot.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../proto/read-batch.js';
import type { KvContext } from '../context.js';
import { awaitResponse } from '../responses.js';
import type { Shard } from '../shard.js';

/**
 * A snapshot that is not validated this long after its drain step is dropped, because its coordinator may have failed.
 */
export const BARRIER_TIMEOUT_MS = 1_500;
/** Pinned read snapshots are dropped if their coordinator does not renew them for this long. */
export const PIN_TIMEOUT_MS = 60_000;
/** The limit on the cross-shard snapshots that are open on this node, from all coordinators together. */
const SNAPSHOTS_MAX = 4_096;

/** A node counts as an active coordinator for this long after it last started a snapshot. */
const COORDINATOR_ACTIVE_MS = 3 * BARRIER_TIMEOUT_MS;

/** A linearizable read of no keys, which only confirms leadership. */
const EMPTY_READ_FRAME = new ReadKeyBuffer().encodeFrame(CONSISTENCY.linearizable, /* flags */ 0, /* minRevision */ 0);

/** A shard, and the term in which this node leads it. */
interface Leadership {
  readonly shard: Shard;
  readonly term: number;
}

interface BarrierShard extends Leadership {
  /** The end of the shard's key range as the probe step saw it, in hexadecimal. It changes if the shard splits. */
  readonly endKey: string;
  /** The last log index in the shard's read snapshot. Zero until it is pinned. */
  pinnedIndex: number;
}

/** Holds back work on the target shards while one snapshot is taken: first new transaction locks, then all writes. */
interface WriteBarrier {
  readonly targets: readonly BarrierShard[];
  readonly deadline: number;
  readonly timer: Timer;
  /** Each callback resumes work that the barrier has paused. */
  readonly releaseCallbacks: (() => void)[];
}

/** A wait for a condition that becomes true as a shard applies its log. */
interface ApplyWait {
  readonly leadership: Leadership;
  readonly deadline: number;
  readonly isSatisfied: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: EraftError) => void;
}

export class SnapshotParticipant {
  readonly #context: KvContext;
  readonly #shards: ReadonlyMap<number, Shard>;
  /** The write barriers by snapshot id. A barrier lasts until its snapshot is validated. */
  readonly #barriers = new Map<number, WriteBarrier>();
  /** The expiry time of each snapshot that has read snapshots pinned on this node. */
  readonly #pinDeadlines = new Map<number, number>();
  readonly #waits = new Set<ApplyWait>();
  /** The time at which each coordinator last started a snapshot on this node. */
  readonly #coordinatorSeenAt = new Map<number, number>();

  constructor(context: KvContext, shards: ReadonlyMap<number, Shard>) {
    this.#context = context;
    this.#shards = shards;
  }

  /** True if no snapshot is pinned on this node. */
  get isEmpty(): boolean {
    return this.#pinDeadlines.size === 0;
  }

  has(id: number): boolean {
    return this.#pinDeadlines.has(id);
  }

  /**
   * Checks, without blocking writes, that the shard could join a snapshot promptly. Returns the shard's key range. The
   * linearizable read in `#confirmLeadership` also waits until expired keys have been deleted, so that the snapshot
   * does not contain them.
   */
  async probe(group: number): Promise<PinnedShard> {
    const { clock, multiRaft } = this.#context;
    const leadership = this.#requireLeadership(group);
    const { raft, applier } = leadership.shard.replica;
    const { lastIndex } = raft;
    await this.#confirmLeadership(leadership);
    const deadline = clock.now() + BARRIER_TIMEOUT_MS;
    await this.#waitUntil(leadership, deadline, () => applier.applied >= lastIndex);
    // Wait until the current locks of cross-shard transactions are released. A lock that is stuck would block the drain
    // step.
    for (let lockIds = this.#txnLockIds(group); lockIds.length > 0; ) {
      const { applied } = applier;
      await this.#waitUntil(leadership, deadline, () => applier.applied > applied);
      if (clock.now() > deadline) throw snapshotError(group, 'has transaction locks that are not being resolved');
      const remaining = new Set(this.#txnLockIds(group));
      lockIds = lockIds.filter((name) => remaining.has(name));
    }
    return { group, node: multiRaft.membership.id, ...this.#rangeOf(group) };
  }

  /**
   * Runs one step of the snapshot protocol.
   *
   * @param coordinator - The node that sent the step.
   * @returns The number of active coordinators that this node has seen. The more there are, the longer each waits
   *   between its snapshots.
   * @throws EraftError (rejects) if the step fails, for example because a shard has split or changed its leader.
   */
  async runStep(step: SnapshotStep, coordinator: number): Promise<number> {
    const { id } = step;
    if (step.type === 'drain') this.#coordinatorSeenAt.set(coordinator, this.#context.clock.now());
    if (step.type === 'drain') await this.#drain(id, step.shards);
    else if (step.type === 'pin') await this.#pin(id);
    else if (step.type === 'validate') await this.#validate(id);
    else if (step.type === 'drop') this.#drop(id);
    else if (this.has(id)) this.#renewPin(id); // the 'renew' step
    return this.#coordinatorSeenAt.size;
  }

  /** Stops granting transaction locks, and waits until the existing ones are resolved. Other writes continue. */
  async #drain(id: number, shards: readonly PinnedShard[]): Promise<void> {
    const { clock } = this.#context;
    if (this.#barriers.has(id) || this.#barriers.size + this.#pinDeadlines.size >= SNAPSHOTS_MAX)
      throw new EraftError(
        'ERAFT_OVERLOADED',
        `too many snapshot scans and backups are open on this node (limit: ${SNAPSHOTS_MAX}). Retry later`,
      );
    const targets = shards.map(({ group, end: endKey }) => ({
      ...this.#requireLeadership(group),
      endKey,
      pinnedIndex: 0,
    }));
    const timer = clock.after(BARRIER_TIMEOUT_MS, () => this.#drop(id));
    const barrier: WriteBarrier = { targets, deadline: clock.now() + BARRIER_TIMEOUT_MS, timer, releaseCallbacks: [] };
    this.#barriers.set(id, barrier);
    const drain = (target: BarrierShard): Promise<void> => {
      let isDrained = false;
      // `requestTurn` makes `afterApply` run soon, which re-checks the waits.
      const pause = target.shard.transactions.pauseLocking(() => {
        isDrained = true;
        this.#context.multiRaft.requestTurn();
      });
      barrier.releaseCallbacks.push(() => pause.end());
      return this.#waitUntil(target, barrier.deadline, () => isDrained);
    };
    await Promise.all(targets.map(drain));
  }

  /**
   * Pauses all writes, and pins a read snapshot once the log is applied. The pause cannot stall a cross-shard
   * transaction halfway, because after the drain step none holds a lock in the snapshot's shards.
   */
  async #pin(id: number): Promise<void> {
    const { targets, releaseCallbacks, deadline } = this.#requireBarrier(id);
    const pin = async (target: BarrierShard): Promise<void> => {
      const { replica } = target.shard;
      releaseCallbacks.push(replica.pauseProposing());
      await this.#waitUntil(target, deadline, () => replica.applier.applied >= replica.raft.lastIndex);
      this.#requireBarrier(id);
      if (this.#rangeOf(replica.groupId).end !== target.endKey) throw snapshotError(replica.groupId, 'has split');
      this.#renewPin(id);
      target.pinnedIndex = replica.applier.applied;
      this.#context.stateMachine.pinCrossShardSnapshot(id, replica.groupId);
    };
    await Promise.all(targets.map(pin));
  }

  /** Resumes writes, and checks that no shard's log has grown and no leader has changed since the pin step. */
  async #validate(id: number): Promise<void> {
    const { targets } = this.#requireBarrier(id);
    const changed = targets.find(({ shard, pinnedIndex }) => shard.replica.raft.lastIndex !== pinnedIndex);
    this.#releaseBarrier(id);
    if (changed !== undefined)
      throw snapshotError(
        changed.shard.replica.groupId,
        'was written to while the cross-shard snapshot was being taken',
      );
    await Promise.all(targets.map((target) => this.#confirmLeadership(target)));
  }

  #renewPin(id: number): void {
    this.#pinDeadlines.set(id, this.#context.clock.now() + PIN_TIMEOUT_MS);
  }

  #drop(id: number): void {
    this.#releaseBarrier(id);
    if (this.#pinDeadlines.delete(id)) this.#context.stateMachine.closeCrossShardSnapshot(id);
  }

  #releaseBarrier(id: number): void {
    const barrier = this.#barriers.get(id);
    if (barrier === undefined) return;
    this.#barriers.delete(id);
    barrier.timer.cancel();
    for (const release of barrier.releaseCallbacks) release();
  }

  /**
   * Called in each event-loop turn to settle the waits. Returns whether it asked a replica to apply its committed
   * entries immediately.
   */
  afterApply(): boolean {
    if (this.#waits.size === 0) return false;
    const now = this.#context.clock.now();
    let applyRequested = false;
    for (const wait of this.#waits) {
      const { replica } = wait.leadership.shard;
      if (!isStillLeader(wait.leadership)) wait.reject(leaderChangedError(replica.groupId));
      else if (wait.isSatisfied()) wait.resolve();
      else if (now > wait.deadline)
        wait.reject(snapshotError(replica.groupId, 'did not finish its pending writes in time'));
      else {
        // Still waiting. If there are entries that can be applied, apply them now.
        if (replica.applier.hasNothingToSubmit) continue;
        replica.applyNow();
        applyRequested = true;
        continue;
      }
      this.#waits.delete(wait);
    }
    return applyRequested;
  }

  tick(now: number): void {
    for (const [id, deadline] of this.#pinDeadlines) if (now > deadline) this.#drop(id);
    for (const [node, seenAt] of this.#coordinatorSeenAt)
      if (now - seenAt > COORDINATOR_ACTIVE_MS) this.#coordinatorSeenAt.delete(node);
    if (this.#waits.size > 0) this.#context.multiRaft.requestTurn();
  }

  close(error: EraftError): void {
    for (const id of [...this.#barriers.keys(), ...this.#pinDeadlines.keys()]) this.#drop(id);
    for (const { reject } of this.#waits) reject(error);
    this.#waits.clear();
  }

  async #waitUntil(leadership: Leadership, deadline: number, isSatisfied: () => boolean): Promise<void> {
    if (isSatisfied()) return;
    this.#context.multiRaft.requestTurn();
    await new Promise<void>((resolve, reject) =>
      this.#waits.add({ leadership, deadline, isSatisfied, resolve, reject }),
    );
  }

  /** Confirms with a ReadIndex round that this node is still the shard's leader, in the same term. */
  async #confirmLeadership(leadership: Leadership): Promise<void> {
    const { groupId } = leadership.shard.replica;
    const frame = new Uint8Array(EMPTY_READ_FRAME);
    writeFrameHeader(frame, /* offset */ 0, FRAME.read, groupId, /* requestId */ 0, BARRIER_TIMEOUT_MS);
    await awaitResponse(
      (requester) => this.#context.submit(frame, requester),
      FRAME.readReply,
      () => undefined,
    );
    if (!isStillLeader(leadership)) throw leaderChangedError(groupId);
  }

  /**
   * Returns the ids of the locks that cross-shard transactions hold on this shard's keys. A shard that coordinates a
   * transaction also stores copies of the other shards' locks. These copies are left out.
   */
  #txnLockIds(group: number): string[] {
    const locks = this.#context.stateMachine.transactionLocks(group);
    return locks.filter(({ coordinator }) => coordinator !== group).map(({ name }) => toHex(name));
  }

  #requireLeadership(group: number): Leadership {
    const shard = this.#shards.get(group);
    if (shard?.replica.raft.role !== 'leader') throw leaderChangedError(group);
    return { shard, term: shard.replica.raft.term };
  }

  #rangeOf(group: number): { readonly first: string; readonly end: string } {
    const range = this.#context.stateMachine.keyRange(group);
    // `system` means that the first split has left this group with only cluster metadata.
    if (range === null || range.system) throw snapshotError(group, 'has split');
    return { first: toHex(range.start), end: toHex(range.end) };
  }

  #requireBarrier(id: number): WriteBarrier {
    const barrier = this.#barriers.get(id);
    if (barrier === undefined)
      throw new EraftError('ERAFT_UNAVAILABLE', 'the cross-shard snapshot timed out before all shards were ready');
    return barrier;
  }
}

function isStillLeader({ shard: { replica }, term }: Leadership): boolean {
  return !replica.isStopped && replica.raft.role === 'leader' && replica.raft.term === term;
}

const snapshotError = (group: number, reason: string): EraftError =>
  new EraftError('ERAFT_UNAVAILABLE', `shard ${group} ${reason}`);
const leaderChangedError = (group: number): EraftError => snapshotError(group, 'has changed its leader');
