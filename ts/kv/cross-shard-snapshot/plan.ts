// Decides which groups take part in a cross-shard snapshot.
import { EraftError } from '../../base/errors.js';
import {
  compareByFirstKey,
  endsNoLater,
  findRange,
  fromLatin1Range,
  isBeforeEnd,
  type KeyRange,
  overlapsAny,
} from '../../base/key-range.js';
import type { PinnedShard, ShardLock, StepReply } from '../../proto/cross-shard-snapshot.js';
import { type ShardMap, shardIndexOf } from '../../proto/shard-map.js';

/** The keys that a snapshot must cover. */
export interface SnapshotScope {
  /** Sorted and disjoint. */
  readonly ranges: readonly KeyRange<string>[];
  /** True if no key outside `ranges` will be read. By default, the snapshot covers all keys of their shards. */
  readonly readsOnlyRanges?: boolean;
}

/** The groups that a snapshot pins. */
export interface SnapshotPlan {
  /** The shards whose keys will be read, in key order. */
  readonly shards: readonly PinnedShard[];
  /** For each pinned group, the node that leads it. Includes transaction coordinators whose keys are not read. */
  readonly nodeByGroup: ReadonlyMap<number, number>;
  /**
   * Returns false if none of the lock's keys will be read. A transaction writes only keys that it has locked, so the
   * snapshot can ignore such a lock, and does not depend on the availability of its coordinator.
   */
  readonly mayRead: (lock: ShardLock) => boolean;
}

/** Returns the plan that the probes of `groups` yield, or undefined if their shards do not cover the scope. */
export function planFromProbes(
  { ranges, readsOnlyRanges }: SnapshotScope,
  groups: readonly number[],
  replies: readonly StepReply[],
): SnapshotPlan | undefined {
  const shards = replies.flatMap((reply) => reply.shards).sort(compareByFirstKey);
  if (!ranges.every((range) => coversRange(shards, range))) return undefined;
  const mayRead = (lock: ShardLock): boolean => overlapsAny(readsOnlyRanges ? ranges : shards, lock);
  return { shards, nodeByGroup: leadersOf(groups, replies), mayRead };
}

/** Maps each group to the node that answered its probe. `replies` are in the order of `groups`. */
export function leadersOf(groups: readonly number[], replies: readonly StepReply[]): Map<number, number> {
  return new Map(replies.map(({ node }, i) => [groups[i] as number, node]));
}

export function withGroups(plan: SnapshotPlan, leaders: ReadonlyMap<number, number>): SnapshotPlan {
  return { ...plan, nodeByGroup: new Map([...plan.nodeByGroup, ...leaders]) };
}

/** Returns the reported locks on keys that may be read. */
export function relevantLocks({ mayRead }: SnapshotPlan, replies: readonly StepReply[]): ShardLock[] {
  return replies.flatMap(({ locks }) => locks).filter(mayRead);
}

/** Returns the groups outside the plan that coordinate the transaction of one of `locks`. */
export function missingCoordinators({ nodeByGroup }: SnapshotPlan, locks: readonly ShardLock[]): number[] {
  return [...new Set(locks.map(({ coordinator }) => coordinator))].filter((group) => !nodeByGroup.has(group));
}

/**
 * Returns the union of the plans.
 *
 * @throws EraftError if two of them disagree on a group's leader or range.
 */
export function mergePlans(plans: readonly SnapshotPlan[]): SnapshotPlan {
  const shardByGroup = new Map<number, PinnedShard>();
  const nodeByGroup = new Map<number, number>();
  const changedError = (group: number): EraftError =>
    new EraftError('ERAFT_UNAVAILABLE', `shard ${group} has split or changed its leader`);
  for (const plan of plans) {
    for (const shard of plan.shards) {
      // A shard's first key never changes, so a split shows only in `end`.
      if ((shardByGroup.get(shard.group) ?? shard).end !== shard.end) throw changedError(shard.group);
      shardByGroup.set(shard.group, shard);
    }
    for (const [group, node] of plan.nodeByGroup) {
      if ((nodeByGroup.get(group) ?? node) !== node) throw changedError(group);
      nodeByGroup.set(group, node);
    }
  }
  const mayRead = (lock: ShardLock): boolean => plans.some((plan) => plan.mayRead(lock));
  return { shards: [...shardByGroup.values()].sort(compareByFirstKey), nodeByGroup, mayRead };
}

export function groupsCovering(map: ShardMap, ranges: readonly KeyRange<string>[]): Set<number> {
  const groups = new Set<number>();
  for (const { first, end } of ranges.map(fromLatin1Range)) {
    for (let i = shardIndexOf(map, first); ; i++) {
      const shard = map.shards[i];
      if (shard === undefined || !isBeforeEnd(shard.start, end)) break;
      groups.add(shard.group);
    }
  }
  return groups;
}

/** Returns whether the shards cover the range without a gap. */
function coversRange(shards: readonly PinnedShard[], { first, end }: KeyRange<string>): boolean {
  for (let shard = findRange(shards, first); shard !== undefined; shard = findRange(shards, shard.end)) {
    if (endsNoLater(end, shard.end)) return true;
  }
  return false;
}
