// Counts the keys and bytes of a shard, one bounded span at a time.
import { fromLatin1, toLatin1 } from '../base/bytes.js';
import { UINT32_MAX } from '../base/limits.js';
import type { KvStateMachine } from '../storage/index.js';
import { readFromStorage, type StorageReadDeps } from './storage-read.js';

/** A run of consecutive keys in a shard. Expired keys do not count. */
export interface MeasuredSpan {
  readonly keys: number;
  /** The size of the keys and values. */
  readonly bytes: number;
  /** A Latin-1 string. */
  readonly lastKey: string;
}

export interface MeasureSpanDeps extends StorageReadDeps {
  readonly stateMachine: KvStateMachine;
}

/**
 * Scans a local replica on a read thread, from the key `first` until it has read about `bytes` bytes or a few
 * milliseconds have passed. Returns undefined if no key is left.
 */
export async function measureSpan(
  deps: MeasureSpanDeps,
  group: number,
  first: string,
  bytes = UINT32_MAX,
): Promise<MeasuredSpan | undefined> {
  const result = await readFromStorage(deps, 'the keys of the shard', (tag) =>
    deps.stateMachine.measureSize(group, tag, fromLatin1(first), Math.min(bytes, UINT32_MAX)),
  );
  if (result.length === 0) return undefined;
  // The layout is `bytes u64, keys u32, last key`; see `KvStateMachine.measureSize`.
  return {
    bytes: Number(result.readBigUInt64LE(0)),
    keys: result.readUInt32LE(8),
    lastKey: toLatin1(result.subarray(12)),
  };
}
