// Routes each write of a client to a *pipeline* (pipeline.ts), which sends writes in order to one Raft group. A write
// that could overtake an earlier write to the same key waits in the router. A shard can have four kinds of pipeline:
//
// - The *plain* pipeline carries its ordinary writes.
// - The *cross-shard* pipeline carries the multi-shard writes for which this shard runs the two-phase commit.
// - The *blocked* pipeline carries writes that ran into a lock which a cross-shard transaction has held for a long
//   time.
// - A *detached* pipeline accepts no new writes, and only finishes those that it has.
//
// SAFETY: writes to one key are applied in call order and at most once, however often the key's shard splits.
// Claim:   a write enters a pipeline only if every earlier write to its key is ahead of it in that pipeline or has
//          received a response.
// Why:     a range has one plain pipeline at a time. When a new shard map or the group itself reports that the range
//          has split, the pipeline drains: later writes to the whole old range wait until everything sent through it
//          has received a response. Writes that the group rejected as not applied are rerouted before those later
//          writes. Likewise, a deleteRange that takes several steps holds back later writes (deletion-barriers.ts).
// Assumes: shards split but never merge. A batch that is rejected with ERAFT_WRONG_SHARD was not applied in that group
//          and never will be (docs/protocol.md, "Shards").
// Tested:  test/client/shards-random.test.ts, against groups that split at random times.
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { ChannelListener } from '../channel.js';
import { InflightLimiter } from '../flow-control.js';
import type { Command } from '../options.js';
import type { PipelineDeps } from '../pipeline-deps.js';
import { PipelinePool } from '../pipeline-pool.js';
import { clampToShard, overlaps } from '../range.js';
import type { ClientShardMap, Shard } from '../shard-map.js';
import { type UnbatchedWrite, WriteBacklog } from './batch-queue.js';
import type { WriteCall } from './call.js';
import { CrossShardWrites, computeFootprint, type Footprint } from './cross-shard.js';
import { DeletionBarriers } from './deletion-barriers.js';
import { WritePipeline, type WritePipelineOwner } from './pipeline.js';
import type { RangeDeletion } from './range-deletion.js';
import { WaitingWrites } from './waiting.js';

export interface WriteLimits {
  /** The maximum number of unsent writes. Further writes are rejected with ERAFT_OVERLOADED. */
  readonly queueCommandsMax: number;
  /** The maximum total size of the unsent writes. */
  readonly queueBytesMax: number;
}

export class WriteRouter implements ChannelListener, WritePipelineOwner {
  /** The size of the unsent writes of all groups. */
  readonly backlog = new WriteBacklog();
  /** The limit on the frames and bytes in flight, which all groups share. */
  readonly inflight: InflightLimiter;
  readonly #deps: PipelineDeps;
  readonly #shardMap: ClientShardMap;
  readonly #limits: WriteLimits;
  readonly #plainPipelines: PipelinePool<WritePipeline>;
  /** Owns the cross-shard and blocked pipelines, and tracks by key all writes outside the plain pipelines. */
  readonly #crossShard: CrossShardWrites;
  /**
   * For each group, the lowest `WriteCall.order` that is unfinished in its plain pipeline. A cache, cleared at each
   * flush.
   */
  readonly #earliestPlainOrder = new Map<number, number>();
  readonly #waiting: WaitingWrites;
  /** The pipelines whose shard has split. Later writes to their old range wait until they have drained. */
  readonly #draining = new Set<WritePipeline>();
  readonly #deletions = new DeletionBarriers();
  /** True if a waiting write may have become routable. */
  #shouldRerouteWaiting = false;
  /** The `WriteCall.order` of the latest write. Writes are numbered in call order. */
  #lastOrder = 0;
  readonly #canSend = (): boolean => this.#deps.channel.isUp && !this.inflight.isFull;

  constructor(deps: PipelineDeps, shardMap: ClientShardMap, limits: WriteLimits) {
    const { channel } = deps;
    this.#deps = deps;
    this.#shardMap = shardMap;
    this.#limits = limits;
    this.#waiting = new WaitingWrites(channel, this.backlog);
    this.#plainPipelines = new PipelinePool((shard) => new WritePipeline(deps, this, shard));
    this.#crossShard = new CrossShardWrites((shard) => new WritePipeline(deps, this, shard));
    const framesMax = (): number => Math.min(channel.limits.inflightBatchesMax, LIMITS.sessionWindow);
    // The second argument tells the limiter whether there are several shards.
    this.inflight = new InflightLimiter(framesMax, () => shardMap.onlyShard === undefined);
    shardMap.onChange(() => this.#onShardMapChanged());
  }

  /** Accepts a write. If this throws, the write was not accepted. */
  submit(call: WriteCall, commands: readonly Command[], signal: AbortSignal | undefined): void {
    const { calls, bytes } = this.backlog;
    if (calls >= this.#limits.queueCommandsMax || bytes >= this.#limits.queueBytesMax) throw this.#queueFullError();
    call.order = ++this.#lastOrder;
    const { onlyShard } = this.#shardMap;
    // `decoder.deletion` is set only for a deleteRange call, and holds its progress through the shards.
    const needsNoOrderingCheck = call.decoder.deletion === undefined && !this.#hasBarriers();
    if (onlyShard !== undefined && needsNoOrderingCheck)
      this.#plainPipelines.getOrCreate(onlyShard).enqueue(call, commands); // Fast path: no routing is needed.
    else if (!this.#route(call, commands, this.#isQueueHalfFull())) {
      this.#waiting.add(call, commands);
      this.#shardMap.refreshIfStale();
    }
    // `pending` tracks the call's timeout and abort signal. `scheduleEnd` makes `flush` run at the end of this turn.
    this.#deps.pending.add(call, signal);
    this.#deps.turn.scheduleEnd();
  }

  /**
   * Adds a write to the right pipeline. Returns false if it has to wait.
   *
   * @param isQueueHalfFull - If true, a write for a shard that has stopped responding is rejected, which keeps the
   *   other half of the queue for other shards.
   * @throws EraftError if the write is rejected.
   */
  #route(call: WriteCall, commands: readonly Command[], isQueueHalfFull = false): boolean {
    const { deletion } = call.decoder;
    if (deletion !== undefined) return this.#routeDeletion(call, deletion, isQueueHalfFull);
    // Route by key if the write may span shards, if other writes are being tracked by key, or if an earlier attempt ran
    // into a long-held transaction lock (`isBlocked`).
    if (this.#shardMap.onlyShard === undefined && (commands.length > 1 || this.#crossShard.isInUse || call.isBlocked))
      return this.#routeByKeys(call, commands, isQueueHalfFull);
    return this.#enqueuePlain(this.#shardMap.shardForKey(commands[0]?.key ?? ''), call, commands, isQueueHalfFull);
  }

  #enqueuePlain(shard: Shard, call: WriteCall, commands: readonly Command[], isQueueHalfFull: boolean): boolean {
    const pipeline = this.#plainPipelines.getOrCreate(shard);
    // Throws if the shard has stopped responding and the queue is half full.
    pipeline.stallDetector.admit(pipeline, this.#deps.turn.now(), isQueueHalfFull);
    if (this.#hasBarriers() && this.#isBehindBarrier(shard, call.order, commands)) return false;
    pipeline.enqueue(call, commands);
    // A rerouted write may be older than the cached minimum. If the group has no cached minimum, `?? 0` skips the
    // update.
    if (this.#earliestPlainOrder.size > 0 && call.order < (this.#earliestPlainOrder.get(shard.group) ?? 0))
      this.#earliestPlainOrder.set(shard.group, call.order);
    return true;
  }

  /** Like `#route`, for a deleteRange. It runs one step at a time, so this routes its next step. */
  #routeDeletion(call: WriteCall, deletion: RangeDeletion, isQueueHalfFull: boolean): boolean {
    const shard = this.#shardMap.onlyShard ?? this.#shardMap.firstShardOf(deletion.remaining, deletion.reverse);
    deletion.startShard(shard);
    const commands = [deletion.commandFor(shard)];
    const needsDetachedPipeline = call.isBlocked && this.#shardMap.onlyShard === undefined;
    const mustWait =
      this.#crossShard.blocksDeletion(clampToShard(deletion.remaining, shard), call.order) ||
      (needsDetachedPipeline && this.#mustWaitForPlainWrites(shard, call.order, commands));
    let isRouted = !mustWait;
    if (mustWait) this.#crossShard.trackWaitingDeletion(deletion.remaining);
    else if (needsDetachedPipeline)
      this.#enqueueDetached(call, commands, { hashes: [], shards: [shard], coordinator: shard });
    else isRouted = this.#enqueuePlain(shard, call, commands, isQueueHalfFull);
    this.#deletions.update(call, deletion);
    return isRouted;
  }

  /**
   * Routes a write that may span shards, or that may have to be ordered after a cross-shard write. The *footprint*
   * lists the write's key hashes and shards, and its *coordinator*: the shard to which it is sent. For a single-shard
   * write, that is its only shard.
   */
  #routeByKeys(call: WriteCall, commands: readonly Command[], isQueueHalfFull: boolean): boolean {
    const [footprint, now] = [computeFootprint(this.#shardMap, commands), this.#deps.turn.now()];
    const route = this.#crossShard.chooseRoute(call, commands, footprint, now);
    if (route === 'plain') return this.#enqueuePlain(footprint.coordinator, call, commands, isQueueHalfFull);
    if (
      route === 'wait' ||
      footprint.shards.some((shard) => this.#mustWaitForPlainWrites(shard, call.order, commands))
    ) {
      this.#crossShard.trackWaiting(footprint);
      return false;
    }
    // Unless it is 'detached', `route` is now a cross-shard or blocked pipeline.
    if (route === 'detached') this.#enqueueDetached(call, commands, footprint);
    else {
      route.stallDetector.admit(route, now, isQueueHalfFull);
      this.#crossShard.enqueue(route, call, commands, footprint);
    }
    return true;
  }

  /**
   * Gives a write its own detached pipeline, where it waits for a transaction lock without delaying other writes. Used
   * for writes that cannot run as a cross-shard transaction, such as a deleteRange.
   */
  #enqueueDetached(call: WriteCall, commands: readonly Command[], footprint: Footprint): void {
    const pipeline = this.#plainPipelines.createExtra(footprint.coordinator);
    pipeline.isDetached = true;
    pipeline.enqueue(call, commands);
    this.#crossShard.trackDetached(pipeline, call, footprint);
  }

  /**
   * Returns true if an earlier write to the shard is unfinished in its plain pipeline, or if `#isBehindBarrier` holds.
   */
  #mustWaitForPlainWrites(shard: Shard, order: number, commands: readonly Command[]): boolean {
    const earliest =
      this.#earliestPlainOrder.get(shard.group) ??
      this.#plainPipelines.find(shard.group)?.earliestUnfinishedOrder ??
      Number.POSITIVE_INFINITY;
    this.#earliestPlainOrder.set(shard.group, earliest);
    return earliest < order || (this.#hasBarriers() && this.#isBehindBarrier(shard, order, commands));
  }

  /** Always false with a single shard, because there is no other shard to keep room for. */
  #isQueueHalfFull(): boolean {
    const { calls, bytes } = this.backlog;
    return (
      this.#shardMap.onlyShard === undefined &&
      (2 * calls >= this.#limits.queueCommandsMax || 2 * bytes >= this.#limits.queueBytesMax)
    );
  }

  /**
   * Returns true if there is a *barrier*: a draining pipeline or an unfinished deletion that may hold back writes.
   * Barriers are rare. Every write runs this check, so it must be cheap.
   */
  #hasBarriers(): boolean {
    return this.#draining.size > 0 || !this.#deletions.isEmpty;
  }

  /** Returns true if a write to this shard must wait for a draining pipeline or an earlier deletion. */
  #isBehindBarrier(shard: Shard, order: number, commands: readonly Command[]): boolean {
    for (const pipeline of this.#draining) if (overlaps(pipeline.shard, shard)) return true;
    return this.#deletions.holdBack(shard, order, commands);
  }

  /** Sends the queued writes. Called at the end of an event-loop turn. */
  flush(): void {
    if (this.#earliestPlainOrder.size > 0) this.#earliestPlainOrder.clear();
    this.#crossShard.prune();
    this.#shouldRerouteWaiting ||= this.#crossShard.hasWaiting;
    if (this.#hasBarriers() || this.#shouldRerouteWaiting) this.#rerouteWaiting();
    this.#crossShard.flush(this.#canSend);
    this.#plainPipelines.flush(this.#canSend);
  }

  /**
   * Lifts the barriers of drained pipelines and finished deletions, then tries to route the waiting writes in call
   * order.
   */
  #rerouteWaiting(): void {
    for (const pipeline of this.#draining) {
      // A detached pipeline needs no barrier: `#crossShard` holds back later writes to its keys.
      const isDrained = pipeline.hasNoWaitingCallers || pipeline.isDetached;
      // A stale shard is known to have split, but the new map has not arrived yet.
      if (!isDrained || this.#shardMap.isStale(pipeline.shard)) continue;
      this.#draining.delete(pipeline);
      this.#updatePipelineShard(pipeline);
      this.#shouldRerouteWaiting = true;
    }
    if (this.#deletions.removeSettled()) this.#shouldRerouteWaiting = true;
    if (!this.#shouldRerouteWaiting) return;
    this.#shouldRerouteWaiting = false;
    this.#crossShard.clearWaiting();
    this.#deletions.clearWaiting();
    this.#waiting.routeAll((call, commands) => {
      try {
        return this.#route(call, commands);
      } catch (error) {
        this.#deps.pending.reject(call, error);
        return true;
      }
    });
  }

  /**
   * Updates a drained pipeline to its group's smaller range, or removes it if another group now has the start of the
   * range.
   */
  #updatePipelineShard(pipeline: WritePipeline): void {
    const shard = this.#shardMap.shardForKey(pipeline.shard.first);
    if (shard.group === pipeline.group) pipeline.shard = shard;
    else this.#plainPipelines.remove(pipeline);
  }

  #onShardMapChanged(): void {
    for (const pipeline of this.#plainPipelines.registered())
      if (!this.#shardMap.isCurrent(pipeline.shard)) this.#draining.add(pipeline);
    this.#shouldRerouteWaiting = true;
    this.#rerouteWaiting(); // Reroute immediately, so that a new call cannot overtake the waiting writes.
    this.#deps.turn.scheduleEnd();
  }

  /** Called by a pipeline whose `shard` has split. It hands back `writes`, none of which was applied. */
  onStaleRoute(from: WritePipeline, shard: Shard, writes: readonly UnbatchedWrite[]): void {
    this.#draining.add(from);
    this.#returnToWaiting(writes);
    this.#shouldRerouteWaiting = true;
    this.#shardMap.markStale(shard);
    this.#deps.turn.scheduleEnd();
  }

  /** Called by a pipeline to hand back unapplied `writes` that wait for a transaction lock, or for earlier writes. */
  onBlocked(blockingGroup: number, writes: readonly UnbatchedWrite[]): void {
    this.#returnToWaiting(writes, blockingGroup);
    this.#shouldRerouteWaiting = true;
    this.#rerouteWaiting(); // Reroute immediately, so that a new call cannot overtake the returned writes.
    this.#shardMap.refresh(); // The cause may be a split that this client has not seen yet.
    this.#deps.turn.scheduleEnd();
  }

  /**
   * Stops routing new writes to a pipeline that is stuck behind a transaction lock. Its unsent writes are rerouted.
   *
   * @param unfinished - The writes that it has sent and that may still be applied.
   */
  detach(pipeline: WritePipeline, unfinished: readonly UnbatchedWrite[]): void {
    if (this.#shardMap.onlyShard !== undefined) {
      this.#shardMap.refresh(); // A transaction lock implies several shards, so the map is out of date.
      return;
    }
    pipeline.isDetached = true;
    // `removePipeline` returns false for a plain pipeline, whose writes are not tracked by key yet.
    if (!this.#crossShard.removePipeline(pipeline)) {
      this.#plainPipelines.remove(pipeline);
      this.#earliestPlainOrder.clear();
      for (const { call, commands } of unfinished)
        this.#crossShard.trackDetached(pipeline, call, computeFootprint(this.#shardMap, commands));
    }
    this.onBlocked(/* blockingGroup */ 0, pipeline.drainQueue());
  }

  /** @param blockingGroup - The shard whose keys a cross-shard transaction could not lock, or 0 if there is none. */
  #returnToWaiting(writes: readonly UnbatchedWrite[], blockingGroup = 0): void {
    this.#waiting.addReturned(this.#crossShard.untrack(writes, blockingGroup, this.#deps.turn.now()));
  }

  /** Called when a deleteRange has finished one step and needs another. */
  continueDeletion(call: WriteCall): void {
    const nextDeadline = call.decoder.deletion?.takeNextDeadline(this.#deps.turn.now()) ?? call.deadline;
    const stepMs = Math.max(0, nextDeadline - call.deadline);
    // The step's duration counts neither against the deletion nor against the writes that wait for it. The timer of
    // `pending` finds the later deadlines when it fires for the old ones.
    call.deadline += stepMs;
    this.#waiting.extendDeadlinesAfter(call, stepMs);
    call.isBlocked = false;
    // `#routeDeletion` builds the command for the next step.
    this.#returnToWaiting([{ call, commands: [] }]);
    this.#shouldRerouteWaiting = true;
    this.#deps.turn.scheduleEnd();
  }

  get #allPipelines(): WritePipeline[] {
    return [...this.#plainPipelines.all(), ...this.#crossShard.pipelines];
  }

  /** Called when the channel to the cluster can send again. */
  onUp(): void {
    for (const pipeline of this.#allPipelines) pipeline.onUp();
    this.#deps.turn.scheduleEnd();
  }

  /** Called when the channel to the cluster has ended. */
  onEnded(): void {
    for (const pipeline of this.#allPipelines) pipeline.onEnded();
  }

  #queueFullError(): EraftError {
    const { calls, bytes } = this.backlog;
    const message = `the client's write queue is full with ${calls} writes and ${bytes} bytes (see queueCommandsMax and queueBytesMax). Retry later`;
    return new EraftError('ERAFT_OVERLOADED', message, { bytes, bytesMax: this.#limits.queueBytesMax });
  }
}
