// Reads keys at one point in time although they or their values exceed one frame, as a large MGET does. The keys are
// read in parts, one after another, from a single cross-shard snapshot.
import { EraftError } from '../../base/errors.js';
import type { ClientDeps } from '../deps.js';
import type { RawEntry } from '../entry.js';
import { RAW_ENTRIES, retain } from '../entry-codec.js';
import type { PipelinePool } from '../pipeline.js';
import type { Shard } from '../shard-map.js';
import { ReadCall } from './call.js';
import { CrossShardSnapshotHandle, snapshotScopeOf } from './cross-shard-snapshot.js';
import type { ReadParams, ReadPipeline } from './pipeline.js';

/** Receives a key that exists. If it throws, the read fails. */
export type OnEntry = (key: Buffer, entry: RawEntry) => void;

interface Receiver {
  readonly onEntry: OnEntry;
  /** Called before each part. Once it returns false, the read fails with ERAFT_ABORTED. */
  readonly isWanted: () => boolean;
}

export class MultipartReads {
  readonly #deps: ClientDeps;
  readonly #pipelines: PipelinePool<ReadPipeline>;

  constructor(deps: ClientDeps, pipelines: PipelinePool<ReadPipeline>) {
    this.#deps = deps;
    this.#pipelines = pipelines;
  }

  /** Delivers the entries in any order. Rejects with the errors of a read, or ERAFT_SNAPSHOT_LOST. */
  async read(keys: readonly Buffer[], receiver: Receiver): Promise<void> {
    assertWanted(receiver);
    const snapshot = await this.#openSnapshot(keys);
    try {
      const keysByShard = new Map<Shard, Buffer[]>();
      for (const key of keys) {
        const shard = snapshot.shardForKey(key) as Shard;
        if (!keysByShard.has(shard)) keysByShard.set(shard, []);
        keysByShard.get(shard)?.push(key);
      }
      for (const [shard, itsKeys] of keysByShard) await this.#readShard(shard, itsKeys, snapshot.readParams, receiver);
    } finally {
      snapshot.close();
    }
  }

  /** Returns a snapshot that covers all keys. One that was requested with an outdated shard map may not. */
  async #openSnapshot(keys: readonly Buffer[]): Promise<CrossShardSnapshotHandle> {
    const { shardMap, clock, timeoutMs } = this.#deps;
    const options = { isShortLived: true, deadline: clock.now() + timeoutMs, signal: undefined };
    for (;;) {
      const routes = keys.map((key) => ({ key, shard: shardMap.shardForKey(key) }));
      const scope = snapshotScopeOf(keys, shardMap);
      const snapshot = await CrossShardSnapshotHandle.open(this.#deps, { ...scope, ...options });
      const outdated = routes.find(({ key }) => snapshot.shardForKey(key) === undefined);
      if (outdated === undefined) return snapshot;
      snapshot.close();
      await shardMap.waitForRefresh(outdated.shard, 'the read', options.deadline, options.signal);
    }
  }

  /** Reads the keys of one shard. If they or their values exceed a frame, reads each half of the keys in turn. */
  async #readShard(shard: Shard, keys: readonly Buffer[], params: ReadParams, receiver: Receiver): Promise<void> {
    assertWanted(receiver);
    let entries: (RawEntry | undefined)[];
    try {
      entries = await this.#readPart(shard, keys, params);
    } catch (error) {
      if (keys.length === 1 || !exceedsFrame(error)) throw error;
      for (const half of halvesOf(keys)) await this.#readShard(shard, half, params, receiver);
      return;
    }
    for (const [i, key] of keys.entries()) if (entries[i] !== undefined) receiver.onEntry(key, entries[i]);
  }

  #readPart(shard: Shard, keys: readonly Buffer[], params: ReadParams): Promise<(RawEntry | undefined)[]> {
    const deadline = this.#deps.clock.now() + this.#deps.timeoutMs;
    return new Promise((resolve, reject) => {
      const call = new ReadCall(deadline, resolve, reject, 'entries', RAW_ENTRIES, keys.map(retain), keys.length);
      this.#pipelines.getOrCreate(shard).submit(shard, call, keys, params);
    });
  }
}

function assertWanted({ isWanted }: Receiver): void {
  if (!isWanted()) throw new EraftError('ERAFT_ABORTED', 'the read was abandoned');
}

/** Returns true if a read has failed because its keys or its values do not fit into one frame. */
export function exceedsFrame(error: unknown): boolean {
  return EraftError.is(error) && (error.code === 'ERAFT_BATCH_TOO_LARGE' || error.code === 'ERAFT_FRAME_TOO_LARGE');
}

export function halvesOf<T>(items: readonly T[]): T[][] {
  return [items.slice(0, items.length >> 1), items.slice(items.length >> 1)];
}
