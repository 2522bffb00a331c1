// Routes cross-shard writes, and keeps them ordered with all other writes to the same keys.
//
// A cross-shard write is sent whole to one of its shards, the *coordinator*, which locks the keys in the other shards
// and runs a two-phase commit. Writes are sent through pipelines (pipeline.ts), of which a shard can have four kinds:
//
// - The *plain* pipeline carries ordinary single-shard writes.
// - The *cross-shard* pipeline carries the writes that the shard coordinates.
// - The *blocked* pipeline carries writes that ran into a long-held transaction lock, so that they delay only each
//   other.
// - A *detached* pipeline accepts no new writes, and only finishes those that it has.
//
// SAFETY: writes to one key are applied in call order, even if they use different pipelines.
// Claim:   a write enters a pipeline only if every earlier write to one of its keys has received a response or is in
//          the same pipeline. A timeout or abort does not count as a response.
// Why:     all writes outside the plain pipelines, including waiting ones, are tracked by key. Plain writes are too
//          numerous to track, so a write enters another pipeline only after all earlier plain writes to its shards have
//          received a response. Keys with equal hashes are treated as one key, which only adds ordering.
// Tested:  test/scenarios/shards/transaction-order.test.ts

import type { Bytes } from '../../base/bytes.js';
import { extendHash, HASH_SEED } from '../../base/keyed-hash.js';
import { COMMAND, COMMAND_FLAG } from '../../proto/command-batch.js';
import type { Command } from '../options.js';
import { PipelinePool } from '../pipeline-pool.js';
import { contains, overlaps, type Range } from '../range.js';
import type { ClientShardMap, Shard } from '../shard-map.js';
import type { UnbatchedWrite } from './batch-queue.js';
import type { WriteCall } from './call.js';
import type { WritePipeline } from './pipeline.js';

/**
 * If a coordinator cannot lock the keys of a shard, that shard is *isolated* for this long: it becomes the coordinator
 * of all cross-shard writes that involve it. If the shard is slow or unavailable, those writes then delay only each
 * other, and not the other writes of a healthy coordinator.
 */
const ISOLATION_MS = 10_000;

const { put, append, increment, transact, touch, redis } = COMMAND;
/** The kinds of commands that a coordinator can execute on keys of other shards. */
const CROSS_SHARD_KINDS: ReadonlySet<number> = new Set([
  put,
  append,
  COMMAND.delete,
  increment,
  transact,
  touch,
  redis,
]);

/** The key hashes and the shards that a write touches. */
export interface Footprint {
  readonly hashes: readonly number[];
  readonly shards: readonly Shard[];
  /**
   * The default coordinator. For a `transact` command, it is the shard with the highest Raft group id; for other
   * commands, the shard of the first key. All clients use this rule, so their writes to the same keys reach the same
   * coordinator, which can then lock the keys once for all of them.
   */
  readonly coordinator: Shard;
}

export function computeFootprint(shardMap: ClientShardMap, commands: readonly Command[]): Footprint {
  const hashes: number[] = [];
  const shards: Shard[] = [];
  for (const { key } of commands) {
    // The `transact` command that starts a transaction has no key.
    if (key.length === 0) continue;
    const shard = shardMap.shardForKey(key);
    hashes.push(hashKey(key));
    if (!shards.some(({ group }) => group === shard.group)) shards.push(shard);
  }
  // A write without any key goes to the lowest shard.
  const [first = shardMap.shardForKey('')] = shards;
  const isFirstKeyCoordinator = commands[0]?.kind !== COMMAND.transact;
  return {
    hashes,
    shards,
    coordinator: isFirstKeyCoordinator ? first : shards.reduce((a, b) => (a.group > b.group ? a : b), first),
  };
}

/** Hashes the key's bytes. The hash is keyed, because the users of a server share its client. */
function hashKey(key: Bytes): number {
  let hash = HASH_SEED;
  for (let i = 0; i < key.length; i++) {
    const byte = typeof key === 'string' ? key.charCodeAt(i) : (key[i] ?? 0);
    if (byte > 0x7f && typeof key === 'string') return hashKey(Buffer.from(key));
    hash = extendHash(hash, byte);
  }
  return hash;
}

interface TrackedWrite extends Footprint {
  readonly call: WriteCall;
  readonly pipeline: WritePipeline;
}

export class CrossShardWrites {
  readonly #crossShardPipelines: PipelinePool<WritePipeline>;
  readonly #blockedPipelines: PipelinePool<WritePipeline>;
  /** The writes outside the plain pipelines, in the order of their submission. `prune` removes finished ones. */
  #tracked: TrackedWrite[] = [];
  readonly #trackedByKeyHash = new Map<number, TrackedWrite[]>();
  /** The key hashes of *waiting* writes, which the router (router.ts) holds back until earlier writes have finished. */
  readonly #waitingKeyHashes = new Set<number>();
  /** The shards of the waiting writes, by group id. */
  readonly #waitingShards = new Map<number, Shard>();
  /** The key ranges of the waiting deleteRange calls. */
  #waitingRanges: Range[] = [];
  /** The key ranges of the deleteRange calls in detached pipelines. */
  readonly #detachedDeletions = new Map<WriteCall, Range>();
  /** For each isolated group, the time at which its isolation ends. See `ISOLATION_MS`. */
  readonly #isolatedUntil = new Map<number, number>();

  constructor(createPipeline: (shard: Shard) => WritePipeline) {
    // A request normally names its shard's `neighbor`, the group id of the next shard in key order, so that nodes can
    // reject it if the shard has split. A coordinator stays valid after a split, so the check is disabled by passing 0.
    const createForCoordinator = (shard: Shard): WritePipeline => createPipeline({ ...shard, neighbor: 0 });
    this.#crossShardPipelines = new PipelinePool(createForCoordinator);
    this.#blockedPipelines = new PipelinePool(createForCoordinator);
  }

  /** True if any write is tracked, so that single-shard writes must also go through `chooseRoute`. */
  get isInUse(): boolean {
    return this.#tracked.length + this.#detachedDeletions.size > 0 || this.hasWaiting;
  }

  get hasWaiting(): boolean {
    return this.#waitingKeyHashes.size + this.#waitingRanges.length > 0;
  }

  /**
   * Chooses how to send a write without reordering it.
   *
   * @returns A cross-shard or blocked pipeline; 'plain' for the shard's plain pipeline; 'detached' for a new detached
   *   pipeline; or 'wait' if earlier writes must finish first.
   */
  chooseRoute(
    call: WriteCall,
    commands: readonly Command[],
    { hashes, shards, coordinator }: Footprint,
    now: number,
  ): WritePipeline | 'plain' | 'detached' | 'wait' {
    const kind = commands[0]?.kind ?? 0;
    // The key of a watch's start only selects the shard. If it waited, writes to the watch's other keys would overtake it.
    if (kind === COMMAND.retainChanges && !call.isBlocked) return 'plain';
    const hasKeyIn = (range: Range) => commands.some(({ key }) => key.length > 0 && contains(range, Buffer.from(key)));
    if (this.#conflictsWithDeletion(hasKeyIn)) return 'wait';
    const earlierPipeline = this.#pipelineOfEarlierWrites(hashes);
    if (earlierPipeline === 'wait') return earlierPipeline;
    const isolatedShard =
      this.#isolatedUntil.size === 0
        ? undefined
        : shards.find(({ group }) => now < (this.#isolatedUntil.get(group) ?? now));
    // `isBlocked`: an earlier attempt of this write ran into a long-held transaction lock.
    if (call.isBlocked && CROSS_SHARD_KINDS.has(kind)) {
      const blockedPipeline = this.#blockedPipelines.getOrCreate(isolatedShard ?? coordinator);
      return (earlierPipeline ?? blockedPipeline) === blockedPipeline ? blockedPipeline : 'wait';
    }
    if (call.isBlocked) return earlierPipeline === undefined ? 'detached' : 'wait';
    if (earlierPipeline === undefined)
      return shards.length > 1 ? this.#crossShardPipelines.getOrCreate(isolatedShard ?? coordinator) : 'plain';
    if (
      // Do not queue in a pipeline whose coordinator has stopped responding, or if an isolated shard must coordinate
      // this write instead.
      earlierPipeline.stallDetector.isStalled(now) ||
      (isolatedShard !== undefined && isolatedShard.group !== earlierPipeline.group)
    )
      return 'wait';
    return shards.length > 1 || this.#canFollowCrossShardWrite(hashes, kind) ? earlierPipeline : 'wait';
  }

  /** Returns true if `isConflicting` holds for the range of a waiting or detached deletion. */
  #conflictsWithDeletion(isConflicting: (range: Range) => boolean): boolean {
    for (const range of this.#detachedDeletions.values()) if (isConflicting(range)) return true;
    return this.#waitingRanges.some(isConflicting);
  }

  /**
   * Returns the pipeline that holds the unfinished earlier writes to these keys, undefined if there are none, or 'wait'
   * if a new write cannot be queued after them.
   */
  #pipelineOfEarlierWrites(hashes: readonly number[]): WritePipeline | undefined | 'wait' {
    let pipeline: WritePipeline | undefined;
    for (const hash of hashes) {
      if (this.#waitingKeyHashes.has(hash)) return 'wait';
      const earlier = this.#unfinishedWrites(hash)?.at(-1);
      if (earlier === undefined) continue;
      // A settled call here has timed out or was aborted, but may still be applied. The last condition is true if the
      // earlier writes are in two different pipelines.
      if (earlier.call.isSettled || earlier.pipeline.isDetached || earlier.pipeline !== (pipeline ?? earlier.pipeline))
        return 'wait';
      pipeline = earlier.pipeline;
    }
    return pipeline;
  }

  /**
   * Returns true if a single-shard write may be queued in the cross-shard pipeline that holds earlier writes to its
   * key. One of those must be a pending cross-shard write. Otherwise single-shard writes to a busy key could keep
   * following each other, and never return to the plain pipeline. Appends are excluded, because the key's whole value
   * would be copied to the coordinator.
   */
  #canFollowCrossShardWrite(hashes: readonly number[], kind: number): boolean {
    const isPendingCrossShard = ({ shards, call }: TrackedWrite): boolean => shards.length > 1 && !call.isSettled;
    return (
      CROSS_SHARD_KINDS.has(kind) &&
      kind !== append &&
      hashes.some((hash) => this.#trackedByKeyHash.get(hash)?.some(isPendingCrossShard))
    );
  }

  get pipelines(): WritePipeline[] {
    return [...this.#crossShardPipelines.all(), ...this.#blockedPipelines.all()];
  }

  flush(canSend: () => boolean): void {
    this.#crossShardPipelines.flush(canSend);
    this.#blockedPipelines.flush(canSend);
  }

  /** Returns the tracked writes to a key, after dropping finished ones from the end of the list. */
  #unfinishedWrites(hash: number): TrackedWrite[] | undefined {
    const tracked = this.#trackedByKeyHash.get(hash);
    while (tracked?.at(-1)?.call.mayStillApply === false) tracked.pop();
    return tracked;
  }

  /** Adds a write to a cross-shard or blocked pipeline, and tracks it. If this throws, the write was not added. */
  enqueue(
    pipeline: WritePipeline,
    call: WriteCall,
    commands: readonly Command[],
    { hashes, shards, coordinator }: Footprint,
  ): void {
    pipeline.enqueue(call, withCrossShardFlag(commands, COMMAND_FLAG.crossShard));
    this.#track({ hashes, shards, coordinator, call, pipeline });
  }

  /** Tracks a write in a detached pipeline, so that later writes to its keys wait for its response. */
  trackDetached(pipeline: WritePipeline, call: WriteCall, footprint: Footprint): void {
    // `deletion` is set only for a deleteRange call. `remaining` is the part of its range that is not confirmed yet.
    const { deletion } = call.decoder;
    if (deletion === undefined) this.#track({ ...footprint, call, pipeline });
    else this.#detachedDeletions.set(call, deletion.remaining);
  }

  /**
   * Stops routing to a cross-shard or blocked pipeline, whose writes stay tracked. Returns false for any other
   * pipeline.
   */
  removePipeline(pipeline: WritePipeline): boolean {
    const pool = [this.#crossShardPipelines, this.#blockedPipelines].find(
      (candidate) => candidate.find(pipeline.group) === pipeline,
    );
    pool?.remove(pipeline);
    return pool !== undefined;
  }

  #track(tracked: TrackedWrite): void {
    this.#tracked.push(tracked);
    // Append to the key's list, or create the list.
    for (const hash of tracked.hashes)
      if (!this.#trackedByKeyHash.get(hash)?.push(tracked)) this.#trackedByKeyHash.set(hash, [tracked]);
  }

  /** Tracks a waiting write, so that later writes to its keys wait too. */
  trackWaiting({ hashes, shards }: Footprint): void {
    for (const hash of hashes) this.#waitingKeyHashes.add(hash);
    for (const shard of shards) this.#waitingShards.set(shard.group, shard);
  }

  /**
   * Returns true if a deleteRange call must wait for writes that were called before it. Only the hashes of their keys
   * are known, so the check uses their shards.
   *
   * @param order - The deletion's `WriteCall.order`, a number that grows with each write call.
   */
  blocksDeletion(deletionRange: Range, order: number): boolean {
    const conflicts = (range: Range): boolean => overlaps(range, deletionRange);
    return (
      this.#tracked.some(({ call, shards }) => call.order < order && call.mayStillApply && shards.some(conflicts)) ||
      [...this.#waitingShards.values()].some(conflicts) ||
      this.#conflictsWithDeletion(conflicts)
    );
  }

  /** Tracks a waiting deletion, so that later writes to its range wait too. */
  trackWaitingDeletion(range: Range): void {
    this.#waitingRanges.push(range);
  }

  /** Forgets all waiting writes. The router calls this before it routes them again, in order. */
  clearWaiting(): void {
    this.#waitingKeyHashes.clear();
    this.#waitingShards.clear();
    this.#waitingRanges = [];
  }

  /**
   * Stops tracking writes that a pipeline has handed back unapplied, and returns them without their cross-shard flag.
   *
   * @param blockingGroup - The shard whose keys could not be locked, or 0 if there is none. This call isolates it (see
   *   `ISOLATION_MS`).
   */
  untrack(writes: readonly UnbatchedWrite[], blockingGroup: number, now: number): UnbatchedWrite[] {
    const calls = new Set(writes.map(({ call }) => call));
    this.#replaceTracked(this.#tracked.filter(({ call }) => call.mayStillApply && !calls.has(call)));
    for (const call of calls) this.#detachedDeletions.delete(call);
    if (blockingGroup !== 0) this.#isolatedUntil.set(blockingGroup, now + ISOLATION_MS);
    return writes.map(({ call, commands }) => ({ call, commands: withCrossShardFlag(commands, 0) }));
  }

  /**
   * Removes finished writes. To amortize the cost, `#tracked` is filtered only once its middle write is settled: writes
   * finish roughly in order, so about half can then be removed.
   */
  prune(): void {
    for (const call of this.#detachedDeletions.keys()) if (!call.mayStillApply) this.#detachedDeletions.delete(call);
    if (this.#tracked[this.#tracked.length >> 1]?.call.isSettled)
      this.#replaceTracked(this.#tracked.filter(({ call }) => call.mayStillApply));
  }

  #replaceTracked(kept: readonly TrackedWrite[]): void {
    this.#tracked = [];
    this.#trackedByKeyHash.clear();
    for (const tracked of kept) this.#track(tracked);
  }
}

/** Sets the cross-shard flag of the first command, or clears it if `flag` is 0. */
function withCrossShardFlag<C extends Command>(commands: readonly C[], flag: number): C[] {
  return commands.map((command, i) =>
    i > 0 ? command : { ...command, flags: (command.flags & ~COMMAND_FLAG.crossShard) | flag },
  );
}
