// Routes each write to the Raft group that has its keys. Cross-shard writes and the kinds of pipelines are described in
// lanes.ts.
//
// SAFETY: writes to one key are applied in call order and at most once, however often the key's shard splits.
// Claim:   a write enters a pipeline only if every earlier write to its key is ahead of it in that pipeline or has
//          received a response.
// Why:     a range has one plain pipeline at a time. When a new shard map splits the range, or its group reports a
//          stale route, the pipeline drains: later writes to the whole old range wait until everything sent through it
//          has received a response. Writes that it returns as definitely not applied are routed first. Likewise, a
//          deleteRange that spans shards holds back later writes to the shards that it has not reached.
// Assumes: shards only split. ERAFT_WRONG_SHARD is final, and is returned only for a batch that did not consume its
//          sequence number (docs/protocol.md, "Shards").
// Tested:  test/client/shards-random.test.ts, against groups that split at random times.
import { EraftError } from '../../base/errors.js';
import { LIMITS } from '../../base/limits.js';
import type { ChannelUser } from '../channel.js';
import type { Command } from '../options.js';
import type { PipelineParts } from '../pipeline-parts.js';
import { Pipelines } from '../pipelines.js';
import { EMPTY_RANGE, overlap, partIn } from '../range.js';
import type { Shard, Shards } from '../shards.js';
import { Traffic } from '../traffic.js';
import type { WriteCall } from './call.js';
import type { Deletion } from './deletion.js';
import { type Footprint, footprintOf, WriteLanes } from './lanes.js';
import { Backlog, type LooseWrite } from './parcel.js';
import { type PipelineOwner, WritePipeline } from './pipeline.js';
import { WaitingWrites } from './waiting.js';

export interface WriteLimits {
  /** The maximum number of unsent writes. Further writes are rejected with ERAFT_OVERLOADED. */
  readonly queueCommandsMax: number;
  /** The maximum total size of the unsent writes. */
  readonly queueBytesMax: number;
}

export class WriteRouter implements ChannelUser, PipelineOwner {
  readonly backlog = new Backlog();
  readonly traffic: Traffic;
  readonly #parts: PipelineParts;
  readonly #shards: Shards;
  readonly #limits: WriteLimits;
  readonly #pipelines: Pipelines<WritePipeline>;
  readonly #lanes: WriteLanes;
  /** Caches `earliestUnfinishedOrder` of the plain pipelines for the current turn, by group. */
  readonly #firstPlain = new Map<number, number>();
  readonly #waiting: WaitingWrites;
  /** The pipelines whose shard has split. Later writes to their old range wait until they have drained. */
  readonly #changing = new Set<WritePipeline>();
  /** The deleteRange calls that still have to visit further shards. */
  readonly #deletions = new Map<WriteCall, Deletion>();
  /** True if a waiting write may have become routable. */
  #mayGoOn = false;
  #order = 0;
  readonly #canSend = (): boolean => this.#parts.channel.isUp && !this.traffic.isFull;

  constructor(parts: PipelineParts, shards: Shards, limits: WriteLimits) {
    const { channel } = parts;
    this.#parts = parts;
    this.#shards = shards;
    this.#limits = limits;
    this.#waiting = new WaitingWrites(channel, this.backlog);
    this.#pipelines = new Pipelines((shard) => new WritePipeline(parts, this, shard));
    this.#lanes = new WriteLanes((shard) => new WritePipeline(parts, this, shard));
    const framesMax = (): number => Math.min(channel.limits.inflightBatchesMax, LIMITS.sessionWindow);
    this.traffic = new Traffic(framesMax, () => shards.only === undefined);
    shards.listen(() => this.#onMap());
  }

  /** Accepts a write. If this throws, the write was not accepted. */
  submit(call: WriteCall, commands: readonly Command[], signal: AbortSignal | undefined): void {
    const { calls, bytes } = this.backlog;
    if (calls >= this.#limits.queueCommandsMax || bytes >= this.#limits.queueBytesMax) throw this.#overloaded();
    call.order = ++this.#order;
    const { only } = this.#shards;
    const isPlain = call.shape.deletion === undefined && !this.#holdsBack();
    if (only !== undefined && isPlain)
      this.#pipelines.of(only).put(call, commands); // Fast path: no routing is needed.
    else if (!this.#place(call, commands, this.#isCrowded())) {
      this.#waiting.take(call, commands);
      this.#shards.ask();
    }
    this.#parts.pending.add(call, signal);
    this.#parts.turn.touch();
  }

  /**
   * Adds a write to the right pipeline. Returns false if it has to wait. @throws EraftError if the pipeline rejects it.
   */
  #place(call: WriteCall, commands: readonly Command[], isCrowded = false): boolean {
    const { deletion } = call.shape;
    if (deletion !== undefined) return this.#placeDeletion(call, deletion, isCrowded);
    if (this.#shards.only === undefined && (commands.length > 1 || this.#lanes.isInUse || call.isHeldUp))
      return this.#placeByKeys(call, commands, isCrowded);
    return this.#placeIn(this.#shards.of(commands[0]?.key ?? ''), call, commands, isCrowded);
  }

  #placeIn(shard: Shard, call: WriteCall, commands: readonly Command[], isCrowded: boolean): boolean {
    const pipeline = this.#pipelines.of(shard);
    pipeline.silence.admit(pipeline, this.#parts.turn.now(), isCrowded);
    if (this.#holdsBack() && this.#isHeld(shard, call.order)) return false;
    pipeline.put(call, commands);
    if (this.#firstPlain.size > 0 && call.order < (this.#firstPlain.get(shard.group) ?? 0))
      this.#firstPlain.set(shard.group, call.order);
    return true;
  }

  #placeDeletion(call: WriteCall, deletion: Deletion, isCrowded: boolean): boolean {
    const shard = this.#shards.only ?? this.#shards.edgeOf(deletion.rest, deletion.reverse);
    deletion.enter(shard);
    const commands = [deletion.commandIn(shard)];
    const goesAlone = call.isHeldUp && this.#shards.only === undefined;
    const isHeld =
      this.#lanes.holdsDeletion(partIn(deletion.rest, shard), call.order) ||
      (goesAlone && this.#isBehindPlain(shard, call.order));
    let isPlaced = !isHeld;
    if (isHeld) this.#lanes.noteWaitingDeletion(deletion.rest);
    else if (goesAlone) this.#placeAlone(call, commands, { hashes: [], shards: [shard], home: shard });
    else isPlaced = this.#placeIn(shard, call, commands, isCrowded);
    if (deletion.beyond !== EMPTY_RANGE) this.#deletions.set(call, deletion);
    else this.#deletions.delete(call);
    return isPlaced;
  }

  /** Routes a write that may span shards, or that may have to be ordered after a cross-shard write. */
  #placeByKeys(call: WriteCall, commands: readonly Command[], isCrowded: boolean): boolean {
    const [footprint, now] = [footprintOf(this.#shards, commands), this.#parts.turn.now()];
    const way = this.#lanes.wayOf(call, commands, footprint, now);
    if (way === 'plain') return this.#placeIn(footprint.home, call, commands, isCrowded);
    if (way === 'wait' || footprint.shards.some((shard) => this.#isBehindPlain(shard, call.order))) {
      this.#lanes.noteWaiting(footprint);
      return false;
    }
    if (way === 'alone') this.#placeAlone(call, commands, footprint);
    else {
      way.silence.admit(way, now, isCrowded);
      this.#lanes.put(way, call, commands, footprint);
    }
    return true;
  }

  /**
   * Gives a write its own detached pipeline. Used for a write that a transaction lock blocks and that cannot use a
   * blocked pipeline, such as a deleteRange.
   */
  #placeAlone(call: WriteCall, commands: readonly Command[], footprint: Footprint): void {
    const pipeline = this.#pipelines.besides(footprint.home);
    pipeline.isAside = true;
    pipeline.put(call, commands);
    this.#lanes.noteAside(pipeline, call, footprint);
  }

  #isBehindPlain(shard: Shard, order: number): boolean {
    const first =
      this.#firstPlain.get(shard.group) ?? this.#pipelines.find(shard.group)?.firstOpen ?? Number.POSITIVE_INFINITY;
    this.#firstPlain.set(shard.group, first);
    return first < order || (this.#holdsBack() && this.#isHeld(shard, order));
  }

  #isCrowded(): boolean {
    const { calls, bytes } = this.backlog;
    return (
      this.#shards.only === undefined &&
      (2 * calls >= this.#limits.queueCommandsMax || 2 * bytes >= this.#limits.queueBytesMax)
    );
  }

  /**
   * Returns true if a draining pipeline or a multi-shard deletion may hold back writes. This is rare, and the check is
   * cheap because every write runs it.
   */
  #holdsBack(): boolean {
    return this.#changing.size > 0 || this.#deletions.size > 0;
  }

  /** Returns true if a write to this shard must wait for a draining pipeline or an earlier deletion. */
  #isHeld(shard: Shard, order: number): boolean {
    for (const pipeline of this.#changing) if (overlap(pipeline.shard, shard)) return true;
    for (const [before, { beyond }] of this.#deletions) if (before.order < order && overlap(beyond, shard)) return true;
    return false;
  }

  /** Sends the queued writes. Called at the end of a turn. */
  flush(): void {
    if (this.#firstPlain.size > 0) this.#firstPlain.clear();
    this.#lanes.sweep();
    this.#mayGoOn ||= this.#lanes.hasWaiting;
    if (this.#holdsBack() || this.#mayGoOn) this.#sort();
    this.#lanes.flush(this.#canSend);
    this.#pipelines.flush(this.#canSend);
  }

  /**
   * Lifts the barriers of drained pipelines and finished deletions, then tries to route the waiting writes in call
   * order.
   */
  #sort(): void {
    for (const pipeline of this.#changing) {
      // The writes of a detached pipeline are tracked by key instead.
      const isOver = pipeline.isIdle || pipeline.isAside;
      if (!isOver || this.#shards.isDoubted(pipeline.shard)) continue;
      this.#changing.delete(pipeline);
      this.#renew(pipeline);
      this.#mayGoOn = true;
    }
    for (const call of this.#deletions.keys()) {
      if (!call.done) continue;
      this.#deletions.delete(call);
      this.#mayGoOn = true;
    }
    if (!this.#mayGoOn) return;
    this.#mayGoOn = false;
    this.#lanes.clearWaiting();
    this.#waiting.offer((call, commands) => {
      try {
        return this.#place(call, commands);
      } catch (error) {
        this.#parts.pending.reject(call, error);
        return true;
      }
    });
  }

  /**
   * Updates a drained pipeline to its group's smaller range, or removes it if another group now has the start of the
   * range.
   */
  #renew(pipeline: WritePipeline): void {
    const shard = this.#shards.of(pipeline.shard.first);
    if (shard.group === pipeline.group) pipeline.shard = shard;
    else this.#pipelines.end(pipeline);
  }

  #onMap(): void {
    for (const pipeline of this.#pipelines.inUse())
      if (!this.#shards.isCurrent(pipeline.shard)) this.#changing.add(pipeline);
    this.#mayGoOn = true;
    this.#sort(); // Reroute immediately, so that a new call cannot overtake the waiting writes.
    this.#parts.turn.touch();
  }

  notHere(from: WritePipeline, shard: Shard, loose: readonly LooseWrite[]): void {
    this.#changing.add(from);
    this.#takeBack(loose);
    this.#mayGoOn = true;
    this.#shards.doubt(shard);
    this.#parts.turn.touch();
  }

  heldUpBy(group: number, loose: readonly LooseWrite[]): void {
    this.#takeBack(loose, group);
    this.#mayGoOn = true;
    this.#sort(); // Reroute immediately, so that a new call cannot overtake the returned writes.
    this.#shards.askOnce(); // The cause may be a split that this client has not seen yet.
    this.#parts.turn.touch();
  }

  setAside(pipeline: WritePipeline, open: readonly LooseWrite[]): void {
    if (this.#shards.only !== undefined) {
      this.#shards.askOnce(); // A transaction lock implies several shards, so the map is out of date.
      return;
    }
    pipeline.isAside = true;
    if (!this.#lanes.end(pipeline)) {
      this.#pipelines.end(pipeline);
      this.#firstPlain.clear();
      for (const { call, commands } of open) this.#lanes.noteAside(pipeline, call, footprintOf(this.#shards, commands));
    }
    this.heldUpBy(0, pipeline.takeQueued());
  }

  #takeBack(loose: readonly LooseWrite[], obstacle = 0): void {
    this.#waiting.takeBack(this.#lanes.takeBack(loose, obstacle, this.#parts.turn.now()));
  }

  goOn(deletion: WriteCall): void {
    deletion.isHeldUp = false;
    this.#takeBack([{ call: deletion, commands: [] }]);
    this.#mayGoOn = true;
    this.#parts.turn.touch();
  }

  get #all(): WritePipeline[] {
    return [...this.#pipelines.all(), ...this.#lanes.all];
  }

  onUp(): void {
    for (const pipeline of this.#all) pipeline.onUp();
    this.#parts.turn.touch();
  }

  onEnded(): void {
    for (const pipeline of this.#all) pipeline.onEnded();
  }

  #overloaded(): EraftError {
    const { calls, bytes } = this.backlog;
    const text = `the client's write queue is full with ${calls} writes and ${bytes} bytes (see queueCommandsMax and queueBytesMax). Retry later`;
    return new EraftError('ERAFT_OVERLOADED', text, { bytes, bytesMax: this.#limits.queueBytesMax });
  }
}
