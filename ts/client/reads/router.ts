// Routes each point read to the Raft group that has its keys. Reads are unordered and can be retried freely.
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { ReadScratch } from '../../proto/read-batch.js';
import { Spares } from '../../proto/scratch.js';
import type { ChannelUser } from '../channel.js';
import type { PipelineParts } from '../pipeline-parts.js';
import { Pipelines } from '../pipelines.js';
import type { Shard, Shards } from '../shards.js';
import type { SingleRequests } from '../single-request.js';
import { Traffic } from '../traffic.js';
import type { ReadCall } from './call.js';
import { type LooseRead, type ReadBacklog, type ReadKind, type ReadOwner, ReadPipeline } from './pipeline.js';
import { PartCall } from './wide-read.js';
import { WideReads } from './wide-reads.js';

export interface ReadLimits {
  /** The maximum number of unsent keys. Further reads are rejected with ERAFT_OVERLOADED. */
  readonly queueKeysMax: number;
  readonly queueBytesMax: number;
}

/** Reads that were rejected because of a stale route, and wait for a newer shard map. */
interface Strays {
  readonly shard: Shard;
  readonly reads: readonly LooseRead[];
}

export class ReadRouter implements ChannelUser, ReadOwner {
  readonly backlog: ReadBacklog = { keys: 0, bytes: 0, spares: new Spares(() => new ReadScratch()) };
  readonly traffic: Traffic;
  readonly #parts: PipelineParts;
  readonly #shards: Shards;
  readonly #limits: ReadLimits;
  readonly #pipelines: Pipelines<ReadPipeline>;
  readonly #wide: WideReads;
  #strays: Strays[] = [];
  readonly #canSend = (): boolean => this.#parts.channel.isUp;

  constructor(parts: PipelineParts, shards: Shards, singles: SingleRequests, limits: ReadLimits) {
    const { channel } = parts;
    this.#parts = parts;
    this.#shards = shards;
    this.#limits = limits;
    this.#pipelines = new Pipelines(({ group }) => new ReadPipeline(parts, this, group));
    this.traffic = new Traffic(
      () => channel.limits.inflightBatchesMax,
      () => shards.only === undefined,
    );
    this.#wide = new WideReads(parts, shards, singles, (...read) => this.#submitTo(...read));
    shards.listen(() => this.#onMap());
  }

  /** Accepts a read. If this throws an EraftError, the read was not accepted. */
  submit(call: ReadCall, keys: readonly Bytes[], kind: ReadKind, signal: AbortSignal | undefined): void {
    // Check the limits once per call, so that a cross-shard read's keys for one shard cannot crowd out its keys for the
    // next.
    const waiting = this.backlog.keys + this.#wide.waiting;
    if (waiting >= this.#limits.queueKeysMax || this.backlog.bytes >= this.#limits.queueBytesMax) {
      throw new EraftError(
        'ERAFT_OVERLOADED',
        `the client's read queue is full with ${waiting} keys (see queueCommandsMax and queueBytesMax). Retry later`,
      );
    }
    const shard = this.#shardOf(keys);
    if (shard !== undefined) this.#submitTo(shard, call, keys, kind, signal);
    else {
      this.#parts.pending.add(call, signal);
      this.#wide.take(call, keys);
    }
  }

  /** Returns the shard that has all of the keys, or undefined if they span several shards. */
  #shardOf(keys: readonly Bytes[]): Shard | undefined {
    const shards = this.#shards;
    if (shards.only !== undefined) return shards.only;
    const shard = shards.of(keys[0] ?? '');
    for (let i = 1; i < keys.length; i++) if (shards.of(keys[i] ?? '').group !== shard.group) return undefined;
    return shard;
  }

  #submitTo(
    shard: Shard,
    call: ReadCall,
    keys: readonly Bytes[],
    kind: ReadKind,
    signal: AbortSignal | undefined,
  ): void {
    const { bytes } = this.backlog;
    const waiting = this.backlog.keys + this.#wide.waiting;
    this.#place(
      shard,
      call,
      keys,
      kind,
      2 * waiting >= this.#limits.queueKeysMax || 2 * bytes >= this.#limits.queueBytesMax,
    );
    this.#parts.pending.add(call, signal);
    this.#parts.turn.touch();
  }

  /** Adds a read to its shard's pipeline. @throws EraftError if the pipeline rejects it. */
  #place(shard: Shard, call: ReadCall, keys: readonly Bytes[], kind: ReadKind, isCrowded = false): void {
    const pipeline = this.#pipelines.of(shard);
    if (this.#shards.only === undefined) pipeline.silence.admit(pipeline, this.#parts.turn.now(), isCrowded);
    pipeline.put(shard, call, keys, kind);
  }

  notHere(shard: Shard, reads: readonly LooseRead[]): void {
    if (this.#shards.isCurrent(shard)) {
      this.#strays = this.#strays.filter((strays) => strays.reads.some(({ call }) => !call.done));
      this.#strays.push({ shard, reads });
      this.#shards.doubt(shard);
    } else for (const read of reads) this.#placeAgain(read);
    this.#parts.turn.touch();
  }

  #placeAgain({ call, keys, kind }: LooseRead): void {
    if (call.done) return;
    try {
      // The cross-shard read then starts a new round.
      if (call instanceof PartCall) throw new EraftError('ERAFT_NOT_HERE', 'a shard has split');
      const shard = this.#shardOf(keys);
      if (shard === undefined) this.#wide.take(call, keys);
      else this.#place(shard, call, keys, kind);
    } catch (error) {
      this.#parts.pending.reject(call, error);
    }
  }

  #onMap(): void {
    const strays = this.#strays;
    this.#strays = [];
    for (const { shard, reads } of strays) this.notHere(shard, reads);
  }

  /** Sends the queued reads. Called at the end of a turn. */
  flush(): void {
    this.#wide.flush();
    this.#pipelines.flush(this.#canSend);
  }

  onUp(): void {
    for (const pipeline of this.#pipelines.all()) pipeline.onUp();
    this.#parts.turn.touch();
  }

  onEnded(): void {
    for (const pipeline of this.#pipelines.all()) pipeline.onEnded();
  }
}
