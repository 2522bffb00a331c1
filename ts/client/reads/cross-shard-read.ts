// One getMany call whose keys span several shards. It reads in rounds; a round sends one read to each shard in
// parallel. The caller (cross-shard-reads.ts) repeats rounds until two of them agree. If they keep disagreeing, it
// reads from a *cross-shard snapshot*, a point-in-time view of several shards.
import { type Bytes, copyBytes, type OwnedBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import type { EntryReader } from '../../proto/entry-reader.js';
import type { PendingCalls } from '../call.js';
import type { Channel } from '../channel.js';
import type { Shard } from '../shard-map.js';
import { ReadCall, type ReadLocation } from './call.js';
import { type ReadParams, responseTooLarge } from './pipeline.js';

/** The result of one round, in the order of the call's keys. */
export interface RoundResult {
  /**
   * A number per key, for comparing rounds. For an existing key, it is its revision. For a missing key, the node sends
   * an *absence token* instead, which changes whenever the key may have been written. The token is stored negated, so
   * that it never equals a revision, and is zero if the node sent none.
   */
  readonly versions: number[];
  readonly values: (OwnedBytes | undefined)[];
  /** The total size of the values. */
  bytes: number;
}

/** Submits a read to one shard. @throws EraftError if the read is not accepted. */
export type SubmitToShard = (
  shard: Shard,
  call: ReadCall,
  keys: readonly Bytes[],
  params: ReadParams,
  signal: AbortSignal | undefined,
) => void;

/** The read of one shard's keys within a round. */
export class ShardReadCall extends ReadCall {
  readonly #keyIndexes: readonly number[];
  readonly #result: RoundResult;

  constructor(
    parent: ReadCall,
    keyIndexes: readonly number[],
    result: RoundResult,
    resolve: () => void,
    reject: (error: unknown) => void,
  ) {
    // The base class reads its `keys` argument only in `decodeResult`, which this class overrides. So `keyIndexes` is
    // passed as a placeholder.
    super(parent.deadline, resolve, reject, 'entries', parent.codec, keyIndexes, keyIndexes.length);
    this.#keyIndexes = keyIndexes;
    this.#result = result;
  }

  override decodeResult(entries: EntryReader): void {
    const result = this.#result;
    for (const keyIndex of this.#keyIndexes) {
      entries.next();
      result.versions[keyIndex] = entries.present ? entries.revision : -entries.revision;
      if (entries.present) result.values[keyIndex] = entries.copyValue();
      result.bytes += entries.valueBytes;
    }
  }
}

/** As the call's `ReadLocation`, it supplies the `lastError` that explains a timeout. */
export class CrossShardRead implements ReadLocation {
  readonly call: ReadCall;
  readonly keys: readonly Uint8Array[];
  /** The error of the last failed attempt to open a cross-shard snapshot. */
  snapshotError: EraftError | undefined;
  readonly #channel: Channel;
  readonly #pending: PendingCalls;
  readonly #submit: SubmitToShard;
  #shardCalls: ShardReadCall[] = [];

  constructor(channel: Channel, pending: PendingCalls, submit: SubmitToShard, call: ReadCall, keys: readonly Bytes[]) {
    this.#channel = channel;
    this.#pending = pending;
    this.#submit = submit;
    this.call = call;
    this.keys = keys.map(copyBytes);
    call.location = this;
  }

  get lastError(): EraftError | undefined {
    return this.#shardCalls.find(({ isSettled }) => !isSettled)?.location?.lastError ?? this.snapshotError;
  }

  /**
   * Reads all keys once. Rejects with the same errors as a single-shard read.
   *
   * @returns Undefined if the round must be repeated, because a shard has split or the cross-shard snapshot was lost.
   */
  readRound(
    shardMap: { shardForKey(key: Bytes): Shard | undefined },
    params: ReadParams,
  ): Promise<RoundResult | undefined> {
    const keysByGroup = new Map<number, { shard: Shard; keyIndexes: number[]; keys: Bytes[] }>();
    for (const [keyIndex, key] of this.keys.entries()) {
      const shard = shardMap.shardForKey(key);
      // The client's shard map covers all keys, but the map of a cross-shard snapshot may not.
      if (shard === undefined) return Promise.resolve(undefined);
      const shardKeys = keysByGroup.get(shard.group) ?? { shard, keyIndexes: [], keys: [] };
      keysByGroup.set(shard.group, shardKeys);
      shardKeys.keyIndexes.push(keyIndex);
      shardKeys.keys.push(key);
    }
    const result: RoundResult = {
      versions: new Array(this.keys.length),
      values: new Array(this.keys.length),
      bytes: 0,
    };
    const shardCalls: ShardReadCall[] = [];
    this.#shardCalls = shardCalls;
    return new Promise((resolve, reject) => {
      let remaining = keysByGroup.size;
      const fail = (error: unknown): void => {
        // Abandon the other reads, without resolving or rejecting them.
        for (const shardCall of shardCalls) this.#pending.settle(shardCall);
        if (EraftError.is(error) && RESTART_ROUND_CODES.includes(error.code)) resolve(undefined);
        else reject(error);
      };
      const onShardDone = (): void => {
        // The limit on the total size of the values is the same as for a single shard.
        const { frameBytesMax } = this.#channel.limits;
        if (result.bytes > frameBytesMax) fail(responseTooLarge(result.bytes, frameBytesMax));
        else if (--remaining === 0) resolve(result);
      };
      try {
        for (const { shard, keyIndexes, keys } of keysByGroup.values()) {
          const shardCall = new ShardReadCall(this.call, keyIndexes, result, onShardDone, fail);
          this.#submit(shard, shardCall, keys, params, this.call.signal);
          shardCalls.push(shardCall);
        }
      } catch (error) {
        fail(error);
      }
    });
  }

  /** Resolves the call with the result of a round. @throws TypeError for invalid UTF-8. */
  complete({ values, versions }: RoundResult): void {
    const { call } = this;
    const entries = call.keys.map((key, i) => {
      const value = values[i];
      return value && { key, value: call.codec.value(value), revision: versions[i] };
    });
    if (this.#pending.settle(call)) call.resolve(entries);
  }
}

/** The errors after which a round is repeated instead of failing the call. */
const RESTART_ROUND_CODES = ['ERAFT_WRONG_SHARD', 'ERAFT_SNAPSHOT_LOST'];
