// Runs the steps of a cross-shard snapshot (probe, pin, validate and resolve) on the shards that this node leads. Such a
// snapshot is a point-in-time view made of one pinned RocksDB read snapshot per shard. The node that drives the steps
// is its coordinator. See coordinator.ts for their order and the safety argument.
import { prefixEnd } from '../../base/bytes.js';
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import {
  type HexKeyRange,
  type PinnedShard,
  type ShardLock,
  type SnapshotStep,
  type StepReply,
  toHex,
} from '../../proto/cross-shard-snapshot.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../proto/read-batch.js';
import { encodeUsersScan } from '../../proto/system-frames.js';
import type { TransactionLockInfo } from '../../storage/index.js';
import type { KvContext } from '../context.js';
import { awaitResponse } from '../responses.js';
import type { Shard } from '../shard.js';

/** A snapshot that is not validated this long after its pin step is dropped, because its coordinator may have failed. */
export const BARRIER_TIMEOUT_MS = 1_500;
/** Pinned read snapshots are dropped if their coordinator does not renew them for this long. */
export const PIN_TIMEOUT_MS = 60_000;
/** The limit on the cross-shard snapshots that are open on this node, from all coordinators together. */
const SNAPSHOTS_MAX = 4_096;
/** A lock's range is widened to bounds of this length, so that a reply with thousands of locks fits in a frame. */
const LOCK_BOUND_BYTES_MAX = 64;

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
  /** The last log index in the shard's read snapshot. Zero until it is pinned. */
  pinnedIndex: number;
}

/** Holds back the writes of the target shards while one snapshot is taken. */
interface WriteBarrier {
  readonly targets: BarrierShard[];
  readonly deadline: number;
  readonly timer: Timer;
  /** Each callback resumes the writes of one shard. */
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
   * Checks, without blocking writes, that the group could join a snapshot promptly. Returns its key range and locks.
   * The linearizable read in `#confirmLeadership` also waits until expired keys have been deleted, so that the snapshot
   * does not contain them.
   */
  async probe(group: number): Promise<StepReply> {
    const { clock, multiRaft, stateMachine } = this.#context;
    const leadership = this.#requireLeadership(group);
    const { raft, applier } = leadership.shard.replica;
    const { lastIndex } = raft;
    await this.#confirmLeadership(leadership);
    await this.#waitUntil(leadership, clock.now() + BARRIER_TIMEOUT_MS, () => applier.applied >= lastIndex);
    const range = this.#rangeOf(group);
    return this.#reply({
      shards: range === undefined ? [] : [{ group, node: multiRaft.membership.id, ...range }],
      locks: locksOnKeysOf(group, stateMachine.transactionLocks(group)),
    });
  }

  /**
   * Runs one step of the snapshot protocol.
   *
   * @param coordinator - The node that sent the step.
   * @throws EraftError (rejects) if the step fails, for example because a shard has split or changed its leader.
   */
  async runStep(step: SnapshotStep, coordinator: number): Promise<StepReply> {
    const { clock, stateMachine } = this.#context;
    const { id } = step;
    switch (step.type) {
      case 'pin':
        this.#coordinatorSeenAt.set(coordinator, clock.now());
        return this.#reply({ locks: await this.#pauseAndPin(id, step.groups, step.shards) });
      case 'pinAlone':
        return this.#reply({ locks: step.shards.flatMap((shard) => this.#pinAlone(id, shard)) });
      case 'fetch': {
        const { coordinator: group, name } = step.lock;
        const chunk = stateMachine.pinnedWriteSet(id, group, Buffer.from(name, 'hex'), step.chunkIndex);
        return this.#reply({ chunk: Buffer.from(chunk).toString('base64') });
      }
      case 'resolve':
        stateMachine.resolvePinnedLock(id, step.group, Buffer.from(step.chunk, 'base64'));
        break;
      case 'validate':
        await this.#validate(id, step.groupCount);
        break;
      case 'renew':
        if (this.has(id)) this.#renewPin(id);
        break;
      case 'drop':
        this.#drop(id);
    }
    return this.#reply({});
  }

  #reply(fields: Partial<StepReply>): StepReply {
    const node = this.#context.multiRaft.membership.id;
    return { node, activeCoordinators: this.#coordinatorSeenAt.size, shards: [], locks: [], ...fields };
  }

  /**
   * Pauses the writes of each group, and pins a read snapshot once its log is applied. A second call for the same
   * snapshot adds groups to its barrier. Returns the locks on the keys of `shards`.
   */
  async #pauseAndPin(id: number, groups: readonly number[], shards: readonly PinnedShard[]): Promise<ShardLock[]> {
    const targets = groups.map((group) => ({ ...this.#requireLeadership(group), pinnedIndex: 0 }));
    const barrier = this.#barriers.get(id) ?? this.#createBarrier(id);
    const shardByGroup = new Map(shards.map((shard) => [shard.group, shard]));
    const pin = async (target: BarrierShard): Promise<ShardLock[]> => {
      const { replica } = target.shard;
      barrier.targets.push(target);
      barrier.releaseCallbacks.push(replica.pauseProposing());
      await this.#waitUntil(target, barrier.deadline, () => replica.applier.applied >= replica.raft.lastIndex);
      this.#requireBarrier(id);
      target.pinnedIndex = replica.applier.applied;
      const locks = this.#pin(id, replica.groupId);
      const shard = shardByGroup.get(replica.groupId);
      if (shard === undefined) return [];
      this.#assertNotSplit(shard);
      return locks;
    };
    return (await Promise.all(targets.map(pin))).flat();
  }

  /** Pins the applied state of a shard that has just been probed, and returns the locks on its keys. */
  #pinAlone(id: number, shard: PinnedShard): ShardLock[] {
    this.#assertCapacity();
    // An established leader has applied everything that it had applied at the probe, even if it has restarted since.
    if (this.#shards.get(shard.group)?.replica.isEstablishedLeader !== true) throw leaderChangedError(shard.group);
    const locks = this.#pin(id, shard.group);
    this.#assertNotSplit(shard);
    return locks;
  }

  #pin(id: number, group: number): ShardLock[] {
    this.#renewPin(id);
    return locksOnKeysOf(group, this.#context.stateMachine.pinCrossShardSnapshot(id, group));
  }

  #createBarrier(id: number): WriteBarrier {
    const { clock } = this.#context;
    this.#assertCapacity();
    const timer = clock.after(BARRIER_TIMEOUT_MS, () => this.#drop(id));
    const barrier = { targets: [], deadline: clock.now() + BARRIER_TIMEOUT_MS, timer, releaseCallbacks: [] };
    this.#barriers.set(id, barrier);
    return barrier;
  }

  #assertCapacity(): void {
    if (this.#barriers.size + this.#pinDeadlines.size >= SNAPSHOTS_MAX)
      throw new EraftError(
        'ERAFT_OVERLOADED',
        `too many snapshot scans and backups are open on this node (limit: ${SNAPSHOTS_MAX}). Retry later`,
      );
  }

  /** A shard's first key never changes, so a split since the probe shows in `end`. */
  #assertNotSplit({ group, end }: PinnedShard): void {
    if (this.#rangeOf(group)?.end !== end) throw snapshotError(group, 'has split');
  }

  /**
   * Resumes writes, and checks that no shard's log has grown and no leader has changed since the pin step.
   *
   * @param groupCount - The number of groups that were pinned here. If the barrier has fewer, it timed out or this node
   *   restarted between two pin steps.
   */
  async #validate(id: number, groupCount: number): Promise<void> {
    const { targets } = this.#requireBarrier(id);
    if (targets.length !== groupCount) throw barrierLostError();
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
    // A group that holds only cluster metadata rejects reads of client keys, so its user table is read instead.
    const [frame, kind, responseKind] =
      this.#rangeOf(groupId) === undefined
        ? [encodeUsersScan(/* keysOnly */ true), FRAME.scan, FRAME.scanPage]
        : [new Uint8Array(EMPTY_READ_FRAME), FRAME.read, FRAME.readReply];
    writeFrameHeader(frame, /* offset */ 0, kind, groupId, /* requestId */ 0, BARRIER_TIMEOUT_MS);
    await awaitResponse(
      (requester) => this.#context.submit(frame, requester),
      responseKind,
      () => undefined,
    );
    if (!isStillLeader(leadership)) throw leaderChangedError(groupId);
  }

  #requireLeadership(group: number): Leadership {
    const shard = this.#shards.get(group);
    if (shard?.replica.raft.role !== 'leader') throw leaderChangedError(group);
    return { shard, term: shard.replica.raft.term };
  }

  /** Returns undefined if the first split has left the group with only cluster metadata. */
  #rangeOf(group: number): { readonly first: string; readonly end: string } | undefined {
    const range = this.#context.stateMachine.keyRange(group);
    return range === null || range.system ? undefined : { first: toHex(range.start), end: toHex(range.end) };
  }

  #requireBarrier(id: number): WriteBarrier {
    const barrier = this.#barriers.get(id);
    if (barrier === undefined) throw barrierLostError();
    return barrier;
  }
}

/** Leaves out the copies of other shards' locks that `group` stores for the transactions that it coordinates. */
function locksOnKeysOf(group: number, locks: readonly TransactionLockInfo[]): ShardLock[] {
  return locks
    .filter(({ coordinator }) => coordinator !== group)
    .map((lock) => ({ name: toHex(lock.name), group, coordinator: lock.coordinator, ...rangeOfLock(lock) }));
}

function rangeOfLock({ first, last }: TransactionLockInfo): HexKeyRange {
  const isLastShort = last.length < LOCK_BOUND_BYTES_MAX;
  return {
    first: toHex(first.subarray(0, LOCK_BOUND_BYTES_MAX)),
    end: isLastShort ? `${toHex(last)}00` : toHex(prefixEnd(last.subarray(0, LOCK_BOUND_BYTES_MAX)) ?? ''),
  };
}

function isStillLeader({ shard: { replica }, term }: Leadership): boolean {
  return !replica.isStopped && replica.raft.role === 'leader' && replica.raft.term === term;
}

const snapshotError = (group: number, reason: string): EraftError =>
  new EraftError('ERAFT_UNAVAILABLE', `shard ${group} ${reason}`);
const leaderChangedError = (group: number): EraftError => snapshotError(group, 'has changed its leader');
const barrierLostError = (): EraftError =>
  new EraftError('ERAFT_UNAVAILABLE', 'the cross-shard snapshot timed out before all shards were ready');
