// Brings each write to the group that has its keys.
//
// SAFETY: the writes to a key are applied in the order of their calls, each at most once, however often its shard splits meanwhile.
// Claim:   of two writes to one key, the later one is given to a group when the earlier one is behind it in the same pipeline, or answered.
// Why:     a range has one pipeline at a time. When the map gives a part of it to others, or its group has refused a key, every
//          later write to the whole of the old range waits until all that was sent there is answered. What came back, as certainly never
//          applied, goes before them. A deletion that goes from shard to shard holds back later writes to those that it has not reached.
// Rests:   shards only split; *not here* is final, and told only of what has taken no place in its session (docs/protocol.md, "Shards").
// Checked: test/client/shards-random.test.ts, against groups that split at any moment.
import { EraftError } from '../base/errors.js';
import { LIMITS } from '../base/limits.js';
import { COMMAND } from '../proto/command-batch.js';
import type { ChannelUser } from './channel.js';
import { shardOfAll } from './cross-shard.js';
import type { Deletion } from './deletion.js';
import { Pipelines } from './pipelines.js';
import { EMPTY_RANGE, overlap } from './range.js';
import type { Shard, Shards } from './shards.js';
import { Traffic } from './traffic.js';
import type { WriteCall } from './write-call.js';
import type { Command } from './write-intake.js';
import { Backlog, type LooseWrite } from './write-parcel.js';
import { type PipelineOwner, type PipelineParts, WritePipeline } from './write-pipeline.js';
import { WaitingWrites } from './write-waiting.js';

export interface WriteLimits {
  /** Calls that wait to be sent; more are refused with ERAFT_OVERLOADED. */
  readonly queueCommandsMax: number;
  /** Their bytes, likewise. */
  readonly queueBytesMax: number;
}

export class WriteRouter implements ChannelUser, PipelineOwner {
  readonly backlog = new Backlog();
  readonly traffic: Traffic;
  readonly #parts: PipelineParts;
  readonly #shards: Shards;
  readonly #limits: WriteLimits;
  readonly #pipelines: Pipelines<WritePipeline>;
  readonly #waiting: WaitingWrites;
  /** Their range is no longer what it was: later writes to it wait. */
  readonly #changing = new Set<WritePipeline>();
  /** Deletions that have more than one shard before them. */
  readonly #deletions = new Map<WriteCall, Deletion>();
  /** Something that waits may go on. */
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
    const framesMax = (): number => Math.min(channel.limits.inflightBatchesMax, LIMITS.sessionWindow);
    this.traffic = new Traffic(framesMax, () => shards.only === undefined);
    shards.listen(() => this.#onMap());
  }

  /** Takes a write. @throws EraftError, TypeError: nothing was kept of it then */
  submit(call: WriteCall, commands: readonly Command[], signal: AbortSignal | undefined): void {
    const { calls, bytes } = this.backlog;
    if (calls >= this.#limits.queueCommandsMax || bytes >= this.#limits.queueBytesMax) throw this.#overloaded();
    call.order = ++this.#order;
    const { only } = this.#shards;
    const isPlain = call.shape.deletion === undefined && !this.#holdsBack;
    if (only !== undefined && isPlain)
      this.#pipelines.of(only).put(call, commands); // nothing is to be looked for
    else if (!this.#place(call, commands, this.#isCrowded)) {
      this.#waiting.take(call, commands);
      this.#shards.ask();
    }
    this.#parts.pending.add(call, signal);
    this.#parts.turn.touch();
  }

  /** Gives a write to the group of its keys. @returns false when it has to wait. @throws EraftError */
  #place(call: WriteCall, commands: readonly Command[], isCrowded = false): boolean {
    const { deletion } = call.shape;
    const shard = this.#shardOf(call, commands);
    const pipeline = this.#pipelines.of(shard);
    pipeline.silence.admit(pipeline, this.#parts.turn.now(), isCrowded);
    deletion?.enter(shard);
    const waits = this.#holdsBack && this.#isHeld(shard, call.order);
    if (!waits) pipeline.put(call, deletion === undefined ? commands : [deletion.commandIn(shard)]);
    if (deletion !== undefined && deletion.beyond !== EMPTY_RANGE) this.#deletions.set(call, deletion);
    else if (deletion !== undefined) this.#deletions.delete(call);
    return !waits;
  }

  /** @throws ERAFT_CROSS_SHARD */
  #shardOf({ shape: { deletion } }: WriteCall, commands: readonly Command[]): Shard {
    const { only } = this.#shards;
    if (only !== undefined) return only;
    if (deletion !== undefined) return this.#shards.edgeOf(deletion.rest, deletion.reverse);
    if (commands.length === 1) return this.#shards.of(commands[0]?.key ?? '');
    const keys = commands.filter(({ kind }) => kind !== COMMAND.transact).map(({ key }) => key);
    return shardOfAll(this.#shards, keys, 'a transaction');
  }

  get #isCrowded(): boolean {
    const { calls, bytes } = this.backlog;
    return (
      this.#shards.only === undefined &&
      (2 * calls >= this.#limits.queueCommandsMax || 2 * bytes >= this.#limits.queueBytesMax)
    );
  }

  /** False, but for moments: every write pays for the question. */
  get #holdsBack(): boolean {
    return this.#changing.size > 0 || this.#deletions.size > 0;
  }

  /** Whether a write to this shard has to wait for what was called before. */
  #isHeld(shard: Shard, order: number): boolean {
    for (const pipeline of this.#changing) if (overlap(pipeline.shard, shard)) return true;
    for (const [before, { beyond }] of this.#deletions) if (before.order < order && overlap(beyond, shard)) return true;
    return false;
  }

  /** The end of a turn: sends what may be sent. */
  flush(): void {
    if (this.#holdsBack || this.#mayGoOn) this.#sort();
    this.#pipelines.flush(this.#canSend);
  }

  /** Gives those that wait to their groups, as far as nothing holds them back any more. */
  #sort(): void {
    for (const pipeline of this.#changing) {
      if (!pipeline.isIdle || this.#shards.isDoubted(pipeline.shard)) continue;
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
    this.#waiting.offer((call, commands) => {
      try {
        return this.#place(call, commands);
      } catch (error) {
        this.#parts.pending.reject(call, error);
        return true;
      }
    });
  }

  /** Its group has less than before, or nothing at all. */
  #renew(pipeline: WritePipeline): void {
    const shard = this.#shards.of(pipeline.shard.first);
    if (shard.group === pipeline.group) pipeline.shard = shard;
    else this.#pipelines.end(pipeline);
  }

  #onMap(): void {
    for (const pipeline of this.#pipelines.inUse())
      if (!this.#shards.isCurrent(pipeline.shard)) this.#changing.add(pipeline);
    this.#mayGoOn = true;
    this.#sort(); // now: a new call must not come before those that wait
    this.#parts.turn.touch();
  }

  notHere(from: WritePipeline, shard: Shard, loose: readonly LooseWrite[]): void {
    this.#changing.add(from);
    this.#waiting.takeBack(loose);
    this.#mayGoOn = true;
    this.#shards.doubt(shard);
    this.#parts.turn.touch();
  }

  goOn(deletion: WriteCall): void {
    this.#waiting.takeBack([{ call: deletion, commands: [] }]);
    this.#mayGoOn = true;
    this.#parts.turn.touch();
  }

  onUp(): void {
    for (const pipeline of this.#pipelines.all()) pipeline.onUp();
    this.#parts.turn.touch();
  }

  onEnded(): void {
    for (const pipeline of this.#pipelines.all()) pipeline.onEnded();
  }

  #overloaded(): EraftError {
    const { calls, bytes } = this.backlog;
    const text = `too many writes are waiting to be sent: ${calls}, with ${bytes} bytes. Call again later`;
    return new EraftError('ERAFT_OVERLOADED', text, { bytes, bytesMax: this.#limits.queueBytesMax });
  }
}
