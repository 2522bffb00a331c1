// Routes each write of a client to a *pipeline* (pipeline.ts), which sends writes in order to one Raft group.
// `WriteRouter.submit` shows the steps of a write.
//
// Ordering needs two queues. On the *fast path*, a write goes straight into the *plain* pipeline of its shard. A write
// that could overtake an earlier one first waits in the *dependency queue* (dependency-queue.ts).
//
// The other pipelines provide isolation, not order. A session applies its batches without gaps, so a write that waits
// on a node delays everything behind it in its pipeline. The fields of `WriteRouter` say what each of them keeps apart.
//
// SAFETY: writes to one key are applied in call order and at most once, however often the key's shard splits.
// Claim:   a write enters a pipeline only if every earlier write to its key is ahead of it in that pipeline or has
//          received a response.
// Why:     a range has one plain pipeline at a time. When a new shard map or the group itself reports that the range
//          has split, the pipeline drains: later writes to the whole old range wait until everything sent through it
//          has received a response. Writes that the group rejected as not applied are rerouted before those later
//          writes. Likewise, a deleteRange that takes several steps holds back later writes (dependency-queue.ts).
// Assumes: shards split but never merge. A batch that is rejected with ERAFT_WRONG_SHARD was not applied in that group
//          and never will be (docs/protocol.md, "Shards").
// Tested:  test/client/shards-random.test.ts, against groups that split at random times.
//
// SAFETY: writes to one key are applied in call order, even if they use different pipelines.
// Claim:   a write enters a pipeline only if every earlier write to one of its keys has received a response or is in
//          the same pipeline. A timeout or abort does not count as a response.
// Why:     the dependency queue tracks all writes outside the plain pipelines, by key or range. Plain writes are too
//          numerous to track, so a write enters another pipeline only after all earlier plain writes to its shards have
//          received a response.
// Tested:  test/scenarios/shards/transaction-order.test.ts
import { COMMAND, COMMAND_FLAG } from '../../proto/command-batch.js';
import type { PendingCalls } from '../call.js';
import type { Channel, ChannelListener } from '../channel.js';
import type { InflightLimiter } from '../flow-control.js';
import type { Command } from '../options.js';
import { PipelinePool } from '../pipeline-pool.js';
import type { ClientShardMap, Shard } from '../shard-map.js';
import type { Turn } from '../turn.js';
import type { UnbatchedWrite, WriteBacklog } from './batch-queue.js';
import type { WriteCall } from './call.js';
import { DependencyQueue, type LocatedWrite, locateWrite } from './dependency-queue.js';
import type { WritePipeline, WritePipelineOwner } from './pipeline.js';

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

interface WriteRouterOptions {
  readonly channel: Channel;
  readonly pending: PendingCalls;
  readonly turn: Turn;
  readonly shardMap: ClientShardMap;
  readonly backlog: WriteBacklog;
  readonly inflight: InflightLimiter;
  createPipeline(owner: WritePipelineOwner, shard: Shard): WritePipeline;
}

export class WriteRouter implements ChannelListener, WritePipelineOwner {
  readonly #pending: PendingCalls;
  readonly #turn: Turn;
  readonly #shardMap: ClientShardMap;
  readonly #backlog: WriteBacklog;
  readonly #canSend: () => boolean;
  readonly #dependencies: DependencyQueue;
  /** Carry the single-shard writes. Each shard needs its own, because a session belongs to one Raft group. */
  readonly #plainPipelines: PipelinePool<WritePipeline>;
  /**
   * Carry each cross-shard write to one of its shards, the *coordinator*, which runs a two-phase commit. In the plain
   * pipeline, these writes would make the coordinator's own keys depend on the availability of other shards.
   */
  readonly #crossShardPipelines: PipelinePool<WritePipeline>;
  /**
   * Carry the writes that ran into a long-held transaction lock. They cannot wait in the dependency queue, because only
   * the node knows when the lock ends, and in the other pipelines they would delay writes to unlocked keys.
   */
  readonly #blockedPipelines: PipelinePool<WritePipeline>;
  /**
   * For each group, the lowest `WriteCall.order` that is unfinished in its plain pipeline. A cache, cleared at each
   * flush.
   */
  readonly #earliestPlainOrder = new Map<number, number>();
  /** For each isolated group, the time at which its isolation ends. See `ISOLATION_MS`. */
  readonly #isolatedUntil = new Map<number, number>();
  /** The `WriteCall.order` of the latest write. Writes are numbered in call order. */
  #lastOrder = 0;

  constructor({ channel, pending, turn, shardMap, backlog, inflight, createPipeline }: WriteRouterOptions) {
    this.#pending = pending;
    this.#turn = turn;
    this.#shardMap = shardMap;
    this.#backlog = backlog;
    this.#canSend = () => channel.isUp && !inflight.isFull;
    this.#dependencies = new DependencyQueue(channel, backlog);
    this.#plainPipelines = new PipelinePool((shard) => createPipeline(this, shard));
    // A request normally names its shard's `neighbor`, the group id of the next shard in key order, so that nodes can
    // reject it if the shard has split. A coordinator stays valid after a split, so the check is disabled by passing 0.
    const createForCoordinator = (shard: Shard): WritePipeline => createPipeline(this, { ...shard, neighbor: 0 });
    this.#crossShardPipelines = new PipelinePool(createForCoordinator);
    this.#blockedPipelines = new PipelinePool(createForCoordinator);
    shardMap.onChange(() => this.#onShardMapChanged());
  }

  /** Accepts a write, and starts its steps in order. If this throws, the write was not accepted. */
  submit(call: WriteCall, commands: readonly Command[], signal: AbortSignal | undefined): void {
    // 1. Admit the write, and give it its place in the call order.
    this.#backlog.assertNotFull();
    call.order = ++this.#lastOrder;
    // 2. Encode it into the open batch of a pipeline, or leave it in the dependency queue until `flush` can do so.
    const { onlyShard } = this.#shardMap;
    const isIndependent = this.#dependencies.isClear && call.decoder.deletion === undefined;
    if (isIndependent && onlyShard !== undefined) this.#plainPipelines.getOrCreate(onlyShard).enqueue(call, commands);
    else if (isIndependent && commands.length === 1) {
      const pipeline = this.#plainPipelines.getOrCreate(this.#shardMap.shardForKey(commands[0]?.key ?? ''));
      pipeline.admit(this.#backlog.isHalfFull);
      this.#enqueuePlain(pipeline, call, commands);
    } else if (!this.#route(this.#locate(call, commands), onlyShard === undefined && this.#backlog.isHalfFull)) {
      this.#dependencies.add(call, commands);
      this.#shardMap.refreshIfStale();
    }
    // 3. Enforce its timeout and abort signal.
    this.#pending.add(call, signal);
    // 4. Have `flush` send the batch at the end of the turn. `WritePipeline.onBatchResponse` then settles the call,
    //    resends the batch, or hands the write back for step 2.
    this.#turn.scheduleEnd();
  }

  /** Sends the queued writes. Called at the end of an event-loop turn. */
  flush(): void {
    if (this.#earliestPlainOrder.size > 0) this.#earliestPlainOrder.clear();
    this.#releaseWaiting();
    this.#crossShardPipelines.flush(this.#canSend);
    this.#blockedPipelines.flush(this.#canSend);
    this.#plainPipelines.flush(this.#canSend);
  }

  /** Finds the shards of a write. A deleteRange runs one step at a time, so this starts its next step. */
  #locate(call: WriteCall, commands: readonly Command[]): LocatedWrite {
    const { deletion } = call.decoder;
    if (deletion === undefined) return locateWrite(this.#shardMap, call, commands);
    const shard = this.#shardMap.onlyShard ?? this.#shardMap.firstShardOf(deletion.remaining, deletion.reverse);
    deletion.startShard(shard);
    return { call, commands: [deletion.commandFor(shard)], hashes: [], shards: [shard], coordinator: shard };
  }

  /**
   * Adds a write to the right pipeline. Returns false if it has to wait.
   *
   * @param isQueueHalfFull - If true, a write for a shard that has stopped responding is rejected, which keeps the
   *   other half of the queue for other shards.
   * @throws EraftError if the write is rejected.
   */
  #route(write: LocatedWrite, isQueueHalfFull: boolean): boolean {
    const { call, commands, shards, coordinator } = write;
    if (shards.length === 1) this.#plainPipelines.getOrCreate(coordinator).admit(isQueueHalfFull);
    if (this.#dependencies.holdBack(write)) return false;
    const route = this.#chooseRoute(write);
    if (route === 'plain') {
      this.#enqueuePlain(this.#plainPipelines.getOrCreate(coordinator), call, commands);
      this.#dependencies.trackPlain(call);
    } else if (route === 'wait' || shards.some((shard) => this.#hasEarlierPlainWrite(shard, call.order))) {
      this.#dependencies.holdForResponses(write);
      return false;
    } else if (route === 'detached') {
      const pipeline = this.#plainPipelines.createExtra(coordinator);
      pipeline.isDetached = true;
      pipeline.enqueue(call, commands);
      this.#dependencies.track(write, pipeline);
    } else {
      route.admit(isQueueHalfFull);
      route.enqueue(call, withCrossShardFlag(commands, COMMAND_FLAG.crossShard));
      this.#dependencies.track(write, route);
    }
    return true;
  }

  /**
   * Chooses how to send a write without overtaking a write in another pipeline.
   *
   * @returns A cross-shard or blocked pipeline; 'plain'; 'wait' if earlier writes must finish first; or 'detached' for
   *   a pipeline of its own, which a blocked write needs if it cannot run as a transaction, such as a deleteRange.
   */
  #chooseRoute(write: LocatedWrite): WritePipeline | 'plain' | 'detached' | 'wait' {
    const { call, commands, shards, coordinator } = write;
    const kind = commands[0]?.kind ?? 0;
    // The key of a watch's start only selects the shard. If it waited, writes to the watch's other keys would overtake
    // it.
    if (this.#shardMap.onlyShard !== undefined || (kind === COMMAND.retainChanges && !call.isBlocked)) return 'plain';
    const earlierPipeline = this.#dependencies.pipelineOfEarlierWrites(write);
    if (earlierPipeline === 'wait') return earlierPipeline;
    const now = this.#turn.now();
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
      earlierPipeline.isStalled ||
      (isolatedShard !== undefined && isolatedShard.group !== earlierPipeline.group)
    )
      return 'wait';
    return shards.length > 1 || this.#canFollowCrossShardWrite(write.hashes, kind) ? earlierPipeline : 'wait';
  }

  /**
   * Returns true if a single-shard write may be queued in the cross-shard pipeline that holds earlier writes to its
   * key. One of those must be a pending cross-shard write. Otherwise single-shard writes to a busy key could keep
   * following each other, and never return to the plain pipeline. Appends are excluded, because the key's whole value
   * would be copied to the coordinator.
   */
  #canFollowCrossShardWrite(hashes: readonly number[], kind: number): boolean {
    return CROSS_SHARD_KINDS.has(kind) && kind !== append && this.#dependencies.hasCrossShardWriteTo(hashes);
  }

  #enqueuePlain(pipeline: WritePipeline, call: WriteCall, commands: readonly Command[]): void {
    pipeline.enqueue(call, commands);
    // A rerouted write may be older than the cached minimum. If the group has no cached minimum, `?? 0` skips the
    // update.
    if (this.#earliestPlainOrder.size > 0 && call.order < (this.#earliestPlainOrder.get(pipeline.group) ?? 0))
      this.#earliestPlainOrder.set(pipeline.group, call.order);
  }

  /** Returns true if an earlier write is unfinished in the shard's plain pipeline. */
  #hasEarlierPlainWrite(shard: Shard, order: number): boolean {
    const earliest =
      this.#earliestPlainOrder.get(shard.group) ??
      this.#plainPipelines.find(shard.group)?.earliestUnfinishedOrder ??
      Number.POSITIVE_INFINITY;
    this.#earliestPlainOrder.set(shard.group, earliest);
    return earliest < order;
  }

  #releaseWaiting(): void {
    this.#dependencies.release(this.#tryFinishSplit, this.#tryRouteWaiting);
  }

  readonly #tryRouteWaiting = (call: WriteCall, commands: readonly Command[]): boolean => {
    try {
      return this.#route(this.#locate(call, commands), /* isQueueHalfFull */ false);
    } catch (error) {
      this.#pending.reject(call, error);
      return true;
    }
  };

  /**
   * If a pipeline has drained after a split, gives it its group's smaller range, or removes it if another group now has
   * the start of the range.
   */
  readonly #tryFinishSplit = (pipeline: WritePipeline): boolean => {
    // A detached pipeline needs no barrier, because its writes are tracked by key.
    const isDrained = pipeline.hasNoWaitingCallers || pipeline.isDetached;
    // A stale shard is known to have split, but the new map has not arrived yet.
    if (!isDrained || this.#shardMap.isStale(pipeline.shard)) return false;
    const shard = this.#shardMap.shardForKey(pipeline.shard.first);
    if (shard.group === pipeline.group) pipeline.shard = shard;
    else this.#plainPipelines.remove(pipeline);
    return true;
  };

  #onShardMapChanged(): void {
    for (const pipeline of this.#plainPipelines.registered())
      if (!this.#shardMap.isCurrent(pipeline.shard)) this.#dependencies.addSplitBarrier(pipeline);
    this.#dependencies.onShardMapChanged();
    this.#releaseWaiting(); // Reroute immediately, so that a new call cannot overtake the waiting writes.
    this.#turn.scheduleEnd();
  }

  // Writes that a pipeline hands back. See `WritePipelineOwner`.

  onStaleRoute(from: WritePipeline, shard: Shard, writes: readonly UnbatchedWrite[]): void {
    this.#dependencies.addSplitBarrier(from);
    this.#takeBack(writes);
    // A cross-shard write can have keys outside the barrier.
    for (const { call, commands } of writes)
      if (((commands[0]?.flags ?? 0) & COMMAND_FLAG.crossShard) !== 0)
        this.#dependencies.holdForResponses(this.#locate(call, commands));
    this.#shardMap.markStale(shard);
    this.#turn.scheduleEnd();
  }

  onBlocked(writes: readonly UnbatchedWrite[], blockingGroup?: number): void {
    if (blockingGroup !== undefined) this.#isolatedUntil.set(blockingGroup, this.#turn.now() + ISOLATION_MS);
    this.#takeBack(writes);
    this.#releaseWaiting(); // Reroute immediately, so that a new call cannot overtake the returned writes.
    this.#shardMap.refresh(); // The cause may be a split that this client has not seen yet.
    this.#turn.scheduleEnd();
  }

  detach(pipeline: WritePipeline, unfinished: readonly UnbatchedWrite[]): void {
    if (this.#shardMap.onlyShard !== undefined) {
      this.#shardMap.refresh(); // A transaction lock implies several shards, so the map is out of date.
      return;
    }
    pipeline.isDetached = true;
    const pool = this.#pools.find((candidate) => candidate.find(pipeline.group) === pipeline) ?? this.#plainPipelines;
    pool.remove(pipeline);
    // The writes of the other pipelines are tracked already.
    if (pool === this.#plainPipelines) {
      this.#earliestPlainOrder.clear();
      for (const { call, commands } of unfinished)
        this.#dependencies.track(locateWrite(this.#shardMap, call, commands), pipeline);
    }
    this.onBlocked(pipeline.drainQueue());
  }

  continueDeletion(call: WriteCall): void {
    const nextDeadline = call.decoder.deletion?.takeNextDeadline(this.#turn.now()) ?? call.deadline;
    const stepMs = Math.max(0, nextDeadline - call.deadline);
    // The step's duration counts neither against the deletion nor against the writes that wait for it. The timer of
    // `pending` finds the later deadlines when it fires for the old ones.
    call.deadline += stepMs;
    this.#dependencies.extendDeadlinesAfter(call, stepMs);
    call.isBlocked = false;
    // `#locate` builds the command for the next step.
    this.#takeBack([{ call, commands: [] }]);
    this.#turn.scheduleEnd();
  }

  #takeBack(writes: readonly UnbatchedWrite[]): void {
    this.#dependencies.addReturned(
      writes.map(({ call, commands }) => ({ call, commands: withCrossShardFlag(commands, 0) })),
    );
  }

  get #pools(): PipelinePool<WritePipeline>[] {
    return [this.#plainPipelines, this.#crossShardPipelines, this.#blockedPipelines];
  }

  /** Called when the channel to the cluster can send again. */
  onUp(): void {
    for (const pool of this.#pools) for (const pipeline of pool.all()) pipeline.onUp();
    this.#turn.scheduleEnd();
  }

  /** Called when the channel to the cluster has ended. */
  onEnded(): void {
    for (const pool of this.#pools) for (const pipeline of pool.all()) pipeline.onEnded();
  }
}

/** Sets the cross-shard flag of the first command, or clears it if `flag` is 0. */
function withCrossShardFlag<C extends Command>(commands: readonly C[], flag: number): C[] {
  return commands.map((command, i) =>
    i > 0 ? command : { ...command, flags: (command.flags & ~COMMAND_FLAG.crossShard) | flag },
  );
}
