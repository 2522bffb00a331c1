// Routes each point read to the pipeline (send queue) of the Raft group that has its keys. A pipeline sends its reads
// at the end of the *turn*, the current iteration of the event loop. Reads are unordered and can be retried freely. A
// route is *stale* if the shard has split since the client fetched its shard map.
import type { Bytes } from '../../base/bytes.js';
import type { Clock, Random } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { BufferPool } from '../../proto/growable-buffers.js';
import { ReadKeyBuffer } from '../../proto/read-batch.js';
import type { PendingCalls } from '../call.js';
import type { Channel, ChannelListener } from '../channel.js';
import { InflightLimiter } from '../flow-control.js';
import { PipelinePool } from '../pipeline-pool.js';
import type { ClientShardMap, Shard } from '../shard-map.js';
import type { SingleRequests } from '../single-request.js';
import type { Turn } from '../turn.js';
import type { ReadCall } from './call.js';
import { ShardReadCall } from './cross-shard-read.js';
import { CrossShardReads } from './cross-shard-reads.js';
import {
  type ReadBacklog,
  type ReadParams,
  ReadPipeline,
  type ReadPipelineOwner,
  type UnbatchedRead,
} from './pipeline.js';

/** Limits on the reads that have not been sent yet. */
export interface ReadLimits {
  /**
   * The maximum number of unsent keys, from the client option `queueCommandsMax`. Further reads are rejected with
   * ERAFT_OVERLOADED.
   */
  readonly queueKeysMax: number;
  readonly queueBytesMax: number;
}

/** Reads that were rejected because of a stale route, and wait for a newer shard map. */
interface MisroutedReads {
  readonly shard: Shard;
  readonly reads: readonly UnbatchedRead[];
}

export class ReadRouter implements ChannelListener, ReadPipelineOwner {
  /** The total size of the unsent reads in all pipelines, and their shared encoding buffers. */
  readonly backlog: ReadBacklog = { keys: 0, bytes: 0, scratchPool: new BufferPool(() => new ReadKeyBuffer()) };
  /** Limits the requests that all pipelines together have in flight. */
  readonly inflight: InflightLimiter;
  readonly #channel: Channel;
  readonly #pending: PendingCalls;
  readonly #turn: Turn;
  readonly #shardMap: ClientShardMap;
  readonly #limits: ReadLimits;
  readonly #pipelines: PipelinePool<ReadPipeline>;
  readonly #crossShard: CrossShardReads;
  #misrouted: MisroutedReads[] = [];
  readonly #canSend = (): boolean => this.#channel.isUp;

  /** @param singleRequests - Sends the unbatched requests that cross-shard reads need. */
  constructor(
    channel: Channel,
    pending: PendingCalls,
    turn: Turn,
    clock: Clock,
    random: Random,
    shardMap: ClientShardMap,
    singleRequests: SingleRequests,
    limits: ReadLimits,
  ) {
    this.#channel = channel;
    this.#pending = pending;
    this.#turn = turn;
    this.#shardMap = shardMap;
    this.#limits = limits;
    this.#pipelines = new PipelinePool(
      ({ group }) => new ReadPipeline(channel, pending, turn, clock, random, this, group),
    );
    this.inflight = new InflightLimiter(
      () => channel.limits.inflightBatchesMax,
      /* hasSeveralGroups */ () => shardMap.onlyShard === undefined,
    );
    this.#crossShard = new CrossShardReads(channel, pending, turn, shardMap, singleRequests, (...read) =>
      this.#submitTo(...read),
    );
    shardMap.onChange(() => this.#onShardMapChanged());
  }

  /** Accepts a read, whose result will settle `call`. If this throws an EraftError, the read was not accepted. */
  submit(call: ReadCall, keys: readonly Bytes[], params: ReadParams, signal: AbortSignal | undefined): void {
    // Check the limits once per call, not once per shard, so that a cross-shard read is never rejected halfway.
    const queuedKeys = this.backlog.keys + this.#crossShard.waitingKeys;
    if (queuedKeys >= this.#limits.queueKeysMax || this.backlog.bytes >= this.#limits.queueBytesMax) {
      throw new EraftError(
        'ERAFT_OVERLOADED',
        `the client's read queue is full with ${queuedKeys} keys (see queueCommandsMax and queueBytesMax). Retry later`,
      );
    }
    const shard = this.#commonShard(keys);
    if (shard !== undefined) this.#submitTo(shard, call, keys, params, signal);
    else {
      // The keys span several shards. `pending` tracks each call until it is settled.
      this.#pending.add(call, signal);
      this.#crossShard.submit(call, keys);
    }
  }

  /** Returns the shard that has all of the keys, or undefined if they span several shards. */
  #commonShard(keys: readonly Bytes[]): Shard | undefined {
    const shardMap = this.#shardMap;
    // `onlyShard` is set if the store has a single shard.
    if (shardMap.onlyShard !== undefined) return shardMap.onlyShard;
    const shard = shardMap.shardForKey(keys[0] ?? '');
    for (let i = 1; i < keys.length; i++)
      if (shardMap.shardForKey(keys[i] ?? '').group !== shard.group) return undefined;
    return shard;
  }

  #submitTo(
    shard: Shard,
    call: ReadCall,
    keys: readonly Bytes[],
    params: ReadParams,
    signal: AbortSignal | undefined,
  ): void {
    const { bytes } = this.backlog;
    const queuedKeys = this.backlog.keys + this.#crossShard.waitingKeys;
    this.#enqueue(
      shard,
      call,
      keys,
      params,
      /* isQueueHalfFull */ 2 * queuedKeys >= this.#limits.queueKeysMax || 2 * bytes >= this.#limits.queueBytesMax,
    );
    this.#pending.add(call, signal);
    this.#turn.scheduleEnd();
  }

  /**
   * Adds a read to its shard's pipeline.
   *
   * @param isQueueHalfFull - If true, `stallDetector.admit` rejects the read if the shard has stopped responding. That
   *   reserves the other half of the queue for other shards.
   * @throws EraftError if the read is rejected.
   */
  #enqueue(shard: Shard, call: ReadCall, keys: readonly Bytes[], params: ReadParams, isQueueHalfFull = false): void {
    const pipeline = this.#pipelines.getOrCreate(shard);
    if (this.#shardMap.onlyShard === undefined)
      pipeline.stallDetector.admit(pipeline, this.#turn.now(), isQueueHalfFull);
    pipeline.enqueue(shard, call, keys, params);
  }

  /**
   * Reroutes reads that `shard` rejected. If the shard map does not show the split yet, `markStale` fetches a newer
   * map, and the reads wait for it.
   */
  onStaleRoute(shard: Shard, reads: readonly UnbatchedRead[]): void {
    if (this.#shardMap.isCurrent(shard)) {
      this.#misrouted = this.#misrouted.filter((misrouted) => misrouted.reads.some(({ call }) => !call.isSettled));
      this.#misrouted.push({ shard, reads });
      this.#shardMap.markStale(shard);
    } else for (const read of reads) this.#reroute(read);
    this.#turn.scheduleEnd();
  }

  #reroute({ call, keys, params }: UnbatchedRead): void {
    if (call.isSettled) return;
    try {
      // A `ShardReadCall` is one shard's part of a cross-shard read. The error makes the whole read start again with
      // the new map.
      if (call instanceof ShardReadCall) throw new EraftError('ERAFT_WRONG_SHARD', 'a shard has split');
      const shard = this.#commonShard(keys);
      if (shard === undefined) this.#crossShard.submit(call, keys);
      else this.#enqueue(shard, call, keys, params);
    } catch (error) {
      this.#pending.reject(call, error);
    }
  }

  #onShardMapChanged(): void {
    const misrouted = this.#misrouted;
    this.#misrouted = [];
    for (const { shard, reads } of misrouted) this.onStaleRoute(shard, reads);
  }

  /** Sends the queued reads. Called at the end of a turn. */
  flush(): void {
    this.#crossShard.flush();
    this.#pipelines.flush(this.#canSend);
  }

  /** Called when the connection to the cluster is established. */
  onUp(): void {
    for (const pipeline of this.#pipelines.all()) pipeline.onUp();
    this.#turn.scheduleEnd();
  }

  /** Called when the connection has closed permanently. */
  onEnded(): void {
    for (const pipeline of this.#pipelines.all()) pipeline.onEnded();
  }
}
