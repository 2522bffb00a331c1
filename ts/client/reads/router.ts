// Routes each point read to the pipeline of the Raft group that has its keys. Reads are unordered and can be retried
// freely.
import type { Bytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { ClientDeps } from '../deps.js';
import type { PipelinePool } from '../pipeline.js';
import type { Shard } from '../shard-map.js';
import type { ReadCall } from './call.js';
import { CrossShardReads, ShardReadCall } from './cross-shard-reads.js';
import type { ReadBacklog, ReadParams, ReadPipeline, UnbatchedRead } from './pipeline.js';
import { SnapshotQueue } from './snapshot-queue.js';

export class ReadRouter {
  readonly #pipelines: PipelinePool<ReadPipeline>;
  readonly #snapshots: SnapshotQueue;
  readonly #crossShard: CrossShardReads;
  readonly #backlog: ReadBacklog;
  readonly #deps: ClientDeps;

  constructor(deps: ClientDeps, pipelines: PipelinePool<ReadPipeline>, backlog: ReadBacklog) {
    this.#pipelines = pipelines;
    this.#snapshots = new SnapshotQueue(deps, backlog);
    this.#crossShard = new CrossShardReads(deps, pipelines, this.#snapshots);
    this.#backlog = backlog;
    this.#deps = deps;
    deps.shardMap.onChange(() => deps.turn.scheduleEnd());
  }

  /** Accepts a read, whose result will settle `call`. If this throws an EraftError, the read was not accepted. */
  submit(call: ReadCall, keys: readonly Bytes[], params: ReadParams, signal: AbortSignal | undefined): void {
    // Check the limits once per call, not once per shard, so that a cross-shard read is never rejected halfway.
    this.#backlog.assertNotFull();
    const shard = this.#commonShard(keys);
    if (shard !== undefined) this.#pipelines.getOrCreate(shard).submit(shard, call, keys, params, signal);
    else {
      this.#deps.pending.add(call, signal);
      this.#crossShard.submit(call, keys);
    }
  }

  /** Reroutes the reads whose stale route has been replaced, and sends the queued ones. Called at the end of a turn. */
  flush(): void {
    if (this.#backlog.misrouted.size > 0) this.#deps.pending.excludeRerouteTime(() => this.#rerouteMisrouted());
    this.#snapshots.flush();
    this.#pipelines.flush();
  }

  /** Returns true if any reads were rerouted. */
  #rerouteMisrouted(): boolean {
    const { misrouted } = this.#backlog;
    const countBefore = misrouted.size;
    for (const batch of misrouted) {
      if (this.#deps.shardMap.isCurrent(batch.shard) && batch.reads.some(({ call }) => !call.isSettled)) continue;
      misrouted.delete(batch);
      for (const read of batch.reads) this.#reroute(read);
    }
    return misrouted.size < countBefore;
  }

  /** Returns the shard that has all of the keys, or undefined if they span several shards. */
  #commonShard(keys: readonly Bytes[]): Shard | undefined {
    const { shardMap } = this.#deps;
    if (shardMap.onlyShard !== undefined) return shardMap.onlyShard;
    const shard = shardMap.shardForKey(keys[0] ?? '');
    for (let i = 1; i < keys.length; i++)
      if (shardMap.shardForKey(keys[i] ?? '').group !== shard.group) return undefined;
    return shard;
  }

  #reroute({ call, keys, params }: UnbatchedRead): void {
    if (call.isSettled) return;
    try {
      // The error makes the whole cross-shard read start again with the new map.
      if (call instanceof ShardReadCall) throw new EraftError('ERAFT_WRONG_SHARD', 'a shard has split');
      const shard = this.#commonShard(keys);
      if (shard === undefined) this.#crossShard.submit(call, keys);
      else {
        const pipeline = this.#pipelines.getOrCreate(shard);
        // The read was accepted earlier, so a full queue must not reject it now.
        pipeline.noteWaitOrThrow(/* isQueueHalfFull */ false);
        pipeline.enqueue(shard, call, keys, params);
      }
    } catch (error) {
      this.#deps.pending.reject(call, error);
    }
  }
}
