// Counts the keys and bytes of a shard, one bounded span at a time.
import { toLatin1 } from '../base/bytes.js';
import { EraftError } from '../base/errors.js';
import { UINT32_MAX } from '../base/limits.js';
import type { TurnRequests } from '../multiraft/cluster-view.js';
import type { RequestTags } from '../multiraft/request-tags.js';
import type { StateMachine } from '../storage/index.js';

/** A run of consecutive keys in a shard. Expired keys do not count. */
export interface MeasuredSpan {
  readonly keys: number;
  /** The size of the keys and values. */
  readonly bytes: number;
  /** A Latin-1 string. */
  readonly lastKey: string;
}

export interface MeasureSpanDeps {
  readonly turns: TurnRequests;
  readonly tags: RequestTags;
  readonly stateMachine: StateMachine;
}

/**
 * Scans a local replica on a reader thread, from the key `first` until it has read about `bytes` bytes or a few
 * milliseconds have passed. Returns undefined if no key is left.
 */
export function measureSpan(
  { stateMachine, tags, turns }: MeasureSpanDeps,
  group: number,
  first: string,
  bytes = UINT32_MAX,
): Promise<MeasuredSpan | undefined> {
  return new Promise((resolve, reject) => {
    // The tag is a request id: the storage engine's asynchronous response is passed to this callback.
    const tag = tags.register((error, buffer, start, end) => {
      if (error !== undefined)
        return reject(new EraftError('ERAFT_UNAVAILABLE', 'cannot read the keys of the shard at the moment'));
      if (end === start) return resolve(undefined);
      const result = Buffer.from(buffer.subarray(start, end));
      resolve({
        bytes: Number(result.readBigUInt64LE(0)),
        keys: result.readUInt32LE(8),
        lastKey: toLatin1(result.subarray(12)),
      });
    });
    try {
      stateMachine.measureSize(group, tag, Buffer.from(first, 'latin1'), Math.min(bytes, UINT32_MAX));
      turns.requestTurn();
    } catch (error) {
      tags.release(tag);
      throw error;
    }
  });
}
