// The planner's choice of leaders. Shards that share their nodes are led by one node, because their requests, Raft
// messages and WAL writes then share frames and system calls. Splitting those batches three ways doubles the CPU time
// per write. leader-load.ts makes exceptions for a saturated node.
import type { CandidateNode } from './candidate-nodes.js';
import type { TargetPlacement } from './target-placement.js';

/**
 * A bundle moves only between nodes whose leader counts differ by this multiple of its size. Any factor above 1 improves
 * the balance. The margin keeps one additional leader from displacing a large bundle.
 */
const GAP_PER_SHARD_MIN = 1.5;

/** Shards that have the same nodes and the same eligible leaders, and are therefore led by one node. */
interface Bundle {
  readonly targets: TargetPlacement[];
  readonly eligible: readonly CandidateNode[];
  leader?: CandidateNode;
}

/** Returns the new leader of each shard whose leader should change. A shard needs a leader to transfer leadership. */
export function planLeaders(targets: readonly TargetPlacement[]): ReadonlyMap<number, number> {
  const bundles = formBundles(targets);
  for (const bundle of bundles) assign(bundle, mostCommonLeader(bundle));
  // Counts are only an estimate of load. Balancing them would send leaders back to a node that has just been relieved.
  if (targets.every(({ shard }) => shard.leaderByLoad === undefined)) balanceBundles(bundles);
  const changes = new Map<number, number>();
  for (const { targets: bundled, leader } of bundles) {
    for (const { shard } of bundled)
      if (leader !== undefined && shard.leader !== 0 && shard.leader !== leader.id) changes.set(shard.group, leader.id);
  }
  return changes;
}

/** Returns the bundles, smallest first, because those take the fewest transfers to move. */
function formBundles(targets: readonly TargetPlacement[]): Bundle[] {
  const bundles = new Map<string, Bundle>();
  for (const target of targets) {
    const eligible = target.eligibleLeaders;
    if (eligible.length === 0) continue;
    const key = `${target.currentNodes.map(({ id }) => id)}/${eligible.map(({ id }) => id)}`;
    const bundle = bundles.get(key);
    if (bundle === undefined) bundles.set(key, { targets: [target], eligible });
    else bundle.targets.push(target);
  }
  return [...bundles.values()]
    .filter((bundle) => bundle.targets.some(({ shard }) => shard.leader !== 0))
    .sort((a, b) => a.targets.length - b.targets.length);
}

/** Returns the eligible node that already leads most of the bundle. Each transfer to it confirms that choice. */
function mostCommonLeader({ targets, eligible }: Bundle): CandidateNode {
  const ledBy = ({ id }: CandidateNode): number => targets.filter(({ shard }) => shard.leader === id).length;
  return eligible.reduce((best, node) => (ledBy(node) > ledBy(best) ? node : best));
}

/** Moves whole bundles while that evens out the leader counts. Each move lowers their sum of squares, so this ends. */
function balanceBundles(bundles: readonly Bundle[]): void {
  for (let hasMoved = true; hasMoved; ) {
    hasMoved = false;
    for (const bundle of bundles) {
      const to = bundle.eligible.reduce((best, node) => (node.leaderCount < best.leaderCount ? node : best));
      const gap = (bundle.leader?.leaderCount ?? 0) - to.leaderCount;
      if (gap < GAP_PER_SHARD_MIN * bundle.targets.length) continue;
      assign(bundle, to);
      hasMoved = true;
    }
  }
}

function assign(bundle: Bundle, leader: CandidateNode): void {
  if (bundle.leader !== undefined) bundle.leader.leaderCount -= bundle.targets.length;
  leader.leaderCount += bundle.targets.length;
  bundle.leader = leader;
}
