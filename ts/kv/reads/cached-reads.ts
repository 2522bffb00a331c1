// Synchronous reads of one value from memory, without encoding a request or doing I/O. Available only in the node's own
// process.
import type { Bytes, OwnedBytes } from '../../base/bytes.js';
import { LIMITS } from '../../base/limits.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import { CACHED_READ, type StateMachine } from '../../storage/index.js';
import type { Shard } from '../shard.js';
import type { Counters } from '../status/metrics.js';
import { checkLocalReadsAllowed } from './read-executor.js';

/** The key's value; undefined if the key does not exist; or null on a cache miss, which requires an ordinary read. */
export type CachedValue = OwnedBytes | undefined | null;

interface CachedReadsDeps {
  readonly cluster: ClusterView;
  readonly stateMachine: StateMachine;
  readonly counters: Counters;
}

export class CachedReads {
  readonly #deps: CachedReadsDeps;
  readonly #shards: ReadonlyMap<number, Shard>;
  /** Holds the encoded key. Each character of a JavaScript string takes at most three bytes of UTF-8. */
  readonly #keyBuffer = Buffer.allocUnsafeSlow(3 * LIMITS.keyBytesMax);
  #valueBuffer = new Uint8Array(256);

  constructor(deps: CachedReadsDeps, shards: ReadonlyMap<number, Shard>) {
    this.#deps = deps;
    this.#shards = shards;
  }

  /**
   * Returns the locally applied value, which reflects every write that this node has acknowledged to a client.
   *
   * @throws EraftError if the data directory is not the one that the cluster has recorded for this node.
   */
  getCached(key: Bytes): CachedValue {
    const error = checkLocalReadsAllowed(this.#deps.cluster);
    if (error !== null) throw error;
    return this.#lookUp(key, /* isLinearizable */ false);
  }

  /**
   * The fast path of an ordinary read, counted as a read in the metrics. Returns null instead of throwing, so that the
   * ordinary read reports any error.
   */
  tryRead(key: Bytes, isLinearizable: boolean): CachedValue {
    const { cluster, counters } = this.#deps;
    if (cluster.isStopped || checkLocalReadsAllowed(cluster) !== null) return null;
    let value: CachedValue;
    try {
      value = this.#lookUp(key, isLinearizable);
    } catch {
      return null;
    }
    if (value === null) return null;
    counters.reads++;
    counters.readKeys++;
    return value;
  }

  /**
   * Reads a value from the state machine's memory. `stateMachine.getCached` copies the value into the buffer and
   * returns its length, or returns a negative code. If the value needs a larger buffer of n bytes, the code is
   * `CACHED_READ.bufferTooSmall - n`.
   */
  #lookUp(inputKey: Bytes, isLinearizable: boolean): CachedValue {
    const key = this.#encodeKey(inputKey);
    const shard = key === null ? undefined : this.#shardOf(key);
    if (key === null || shard === undefined || shard.replica.isDiverged) return null;
    if (isLinearizable ? !canSkipReadIndex(shard) : shard.expiry.isDowntimePending) return null;
    const { stateMachine } = this.#deps;
    let length = stateMachine.getCached(shard.replica.groupId, key, this.#valueBuffer);
    if (length <= CACHED_READ.bufferTooSmall) {
      this.#valueBuffer = new Uint8Array(CACHED_READ.bufferTooSmall - length);
      length = stateMachine.getCached(shard.replica.groupId, key, this.#valueBuffer);
    }
    if (length === CACHED_READ.absent) return undefined;
    return length < 0 ? null : this.#valueBuffer.slice(0, length);
  }

  /** Returns the key's bytes, which are valid until the next call. Returns null if the key is empty or too long. */
  #encodeKey(key: Bytes): Uint8Array | null {
    if (key.length === 0 || key.length > LIMITS.keyBytesMax) return null;
    let { length } = key;
    if (typeof key === 'string') length = this.#keyBuffer.write(key);
    else this.#keyBuffer.set(key);
    return length > LIMITS.keyBytesMax ? null : new Uint8Array(this.#keyBuffer.buffer, 0, length);
  }

  /**
   * Finds the shard of the key that `#encodeKey` has just written to `#keyBuffer`. A stale shard map is harmless,
   * because the state machine reports a miss for a key that has moved. Before the first split, all keys are in the meta
   * group, the cluster's initial Raft group.
   */
  #shardOf(key: Uint8Array): Shard | undefined {
    const { shardMap, metaReplica } = this.#deps.cluster;
    const { shards } = shardMap;
    const descriptor =
      shards.length > 1 ? shardMap.shardOf(this.#keyBuffer.toString('latin1', 0, key.length)) : shards[0];
    return this.#shards.get(descriptor?.group ?? metaReplica.groupId);
  }
}

// SAFETY: a linearizable read without a ReadIndex round.
// Claim:   the read sees every write that any client has observed.
// Why:     a group's only voter is a quorum by itself, so no other replica can be elected or commit entries. It has
//          applied the entries of earlier terms. A write of its own term can be observed only through a response or a
//          read from this node. The state machine's cached read either reflects all acknowledged writes or reports a
//          miss. It also reports a miss for a locked key, and for a key that a split has moved.
// Tested:  test/embed/cached-reads.test.ts
function canSkipReadIndex({ replica, expiry }: Shard): boolean {
  return (
    // An established leader has applied the no-op entry of its term.
    replica.isEstablishedLeader &&
    replica.latestConf.allVoters.length === 1 &&
    replica.latestConf.isVoter(replica.replicaId) &&
    // If a key's TTL has run out but its deletion is not applied yet, the read must wait.
    !expiry.shouldDelayReads()
  );
}
