import { MiB } from '../base/limits.js';
import type { ShardDescriptor } from '../proto/control-messages.js';

/** Sizes that were measured at the same index count as equal if they differ by no more than this. */
const SIZE_NOISE_BYTES = MiB;

/**
 * Merges two descriptors of the same shard, such as a cached one and a received one.
 *
 * The leader and members come from the descriptor with the higher term or, in the same term, with the higher
 * `confIndex` (the log index of the configuration). The size comes from the one with the higher `index`, at which the
 * size was measured. The smaller end key wins, because splits only shrink a range. Except for the size, which is only
 * an estimate, the merge is therefore commutative and idempotent, and nodes converge regardless of message order or
 * duplicates.
 */
export function mergeDescriptors(a: ShardDescriptor, b: ShardDescriptor): ShardDescriptor {
  // Compare terms first. A replica that installed a snapshot has a different index for the same configuration, so
  // configuration indexes are comparable only within one leader's term.
  const { nodes, learners, confIndex, term, leader, hasSteppedDown, verdict } = isNewer(b, a) ? b : a;
  // After a deletion, compactions shrink a shard without any new entry, so at the same index the size of `b` wins if it
  // is clearly smaller.
  const { index, bytes } = b.index > a.index || (b.index === a.index && b.bytes < a.bytes - SIZE_NOISE_BYTES) ? b : a;
  // Once set, `origin` and `system` never change.
  const origin = a.origin ?? b.origin;
  return {
    group: a.group,
    start: a.start,
    end: minEndKey(a.end, b.end),
    system: a.system || b.system,
    nodes,
    learners,
    confIndex,
    leader,
    term,
    hasSteppedDown: hasSteppedDown || (a.term === b.term && (a.hasSteppedDown || b.hasSteppedDown)),
    bytes,
    index,
    ...(origin && { origin }),
    ...(verdict && { verdict }),
  };
}

function isNewer(a: ShardDescriptor, b: ShardDescriptor): boolean {
  return a.term === b.term ? a.confIndex > b.confIndex : a.term > b.term;
}

/** Returns the smaller of two end keys. '' means unbounded. */
function minEndKey(a: string, b: string): string {
  if (a === '' || b === '') return a || b;
  return a < b ? a : b;
}
