// Holds back the writes that were called after an unfinished deleteRange, so that its later steps cannot delete them.
//
// SAFETY: a range deletion and the client's other writes to its keys are applied in call order.
// Claim:   no later write to a key is sent while the deletion may still send a step that covers the key.
// Why:     a later write waits if it touches the range in a shard that the deletion has yet to reach, or in the current
//          shard while that may need another step. A waiting write is not overtaken: if it has one key, later writes to
//          that key wait for the same reason. If it has several, they are recorded, and later writes that may touch
//          them wait. If it does not name its keys, all later writes to its shard wait.
// Assumes: a barrier shrinks or ends only when the router routes all waiting writes again, in call order.
// Tested:  test/client/large-deletions.test.ts, test/client/shards-random.test.ts
import { COMMAND } from '../../proto/command-batch.js';
import { toHex } from '../../proto/cross-shard-snapshot.js';
import type { Command } from '../options.js';
import { contains, EMPTY_RANGE, overlaps, type Range } from '../range.js';
import type { Shard } from '../shard-map.js';
import type { WriteCall } from './call.js';
import type { RangeDeletion } from './range-deletion.js';

/** A write's keys are compared with at most this many deletions. With more, it waits for those of its whole shard. */
const COMPARED_DELETIONS_MAX = 64;

export class DeletionBarriers {
  /**
   * The range that each deletion may cover after its current step. It is recorded here because the deletion itself
   * changes on a response, while writes are still waiting.
   */
  readonly #deletions = new Map<WriteCall, Range>();
  /** The groups in which a write that does not name its keys waits for a deletion. */
  readonly #waitingGroups = new Set<number>();
  /** For each group, the keys of the waiting transactions, in hexadecimal. */
  readonly #waitingKeys = new Map<number, Set<string>>();

  get isEmpty(): boolean {
    return this.#deletions.size === 0;
  }

  /** Called whenever a step of the deletion is routed. */
  update(call: WriteCall, { afterCurrentShard, mayRepeatShard, remaining }: RangeDeletion): void {
    const range = mayRepeatShard ? remaining : afterCurrentShard;
    if (range !== EMPTY_RANGE) this.#deletions.set(call, range);
    else this.#deletions.delete(call);
  }

  /** Forgets the deletions whose calls have ended. Returns true if there were any. */
  removeSettled(): boolean {
    const countBefore = this.#deletions.size;
    for (const call of this.#deletions.keys()) if (call.isSettled) this.#deletions.delete(call);
    return this.#deletions.size < countBefore;
  }

  clearWaiting(): void {
    this.#waitingGroups.clear();
    this.#waitingKeys.clear();
  }

  /**
   * Returns true if a write to `shard` must wait.
   *
   * @param order - The write's `WriteCall.order`.
   */
  holdBack(shard: Shard, order: number, commands: readonly Command[]): boolean {
    // The start of a watch changes no key. If it waited, the watch would miss the later writes that do not wait.
    if (commands[0]?.kind === COMMAND.retainChanges) return false;
    const { group } = shard;
    if (!this.#followsWaitingWrite(group, commands) && !this.#conflicts(shard, order, commands)) return false;
    if (!namesAllKeys(commands)) this.#waitingGroups.add(group);
    else if (commands.length > 1) {
      const keys = this.#waitingKeys.get(group) ?? new Set();
      // The command that starts a transaction has no key.
      for (const { key } of commands) if (key.length > 0) keys.add(toHex(key));
      this.#waitingKeys.set(group, keys);
    }
    return true;
  }

  #followsWaitingWrite(group: number, commands: readonly Command[]): boolean {
    if (this.#waitingGroups.has(group)) return true;
    const keys = this.#waitingKeys.get(group);
    return keys !== undefined && (!namesAllKeys(commands) || commands.some(({ key }) => keys.has(toHex(key))));
  }

  #conflicts(shard: Shard, order: number, commands: readonly Command[]): boolean {
    let comparedCount = 0;
    for (const [call, range] of this.#deletions) {
      if (call.order >= order || !overlaps(range, shard)) continue;
      if (++comparedCount > COMPARED_DELETIONS_MAX) return true;
      if (commands.some((command) => mayTouch(command, range))) return true;
    }
    return false;
  }
}

function namesAllKeys(commands: readonly Command[]): boolean {
  return commands.every(({ kind }) => kind !== COMMAND.redis && kind !== COMMAND.deleteRange);
}

function mayTouch({ kind, key, value }: Command, range: Range): boolean {
  // A Redis request can access keys that it does not name.
  if (kind === COMMAND.redis) return true;
  if (kind === COMMAND.deleteRange) return overlaps(range, { first: Buffer.from(key), end: Buffer.from(value) });
  return key.length > 0 && contains(range, Buffer.from(key));
}
