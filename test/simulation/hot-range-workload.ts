// Reads a narrow key range of each shard just often enough that the shard splits by load (ts/kv/split/by-load.ts).
//
// Each key of a read counts as an operation, so a few requests per second suffice. The keys do not exist.
import { stampRequest } from '../../ts/proto/command-batch.js';
import { FRAME } from '../../ts/proto/frame.js';
import { readFrame } from '../support/simulated/frames.js';
import type { SimulationContext } from './faults/context.js';
import type { InvariantChecker } from './invariant-checker.js';
import { sendFrame } from './members/admin-requests.js';

/** A split needs 16 sampled operations in each of its measurement periods, which last 250 ms in the simulator. */
const KEYS_PER_READ = 20;
const READ_EVERY_MS = 250;
/** The load ends at this number of groups, because each one makes the run more expensive. */
const GROUPS_MAX = 9;

export interface HotRangeWorkloadDeps {
  readonly sim: SimulationContext;
  readonly checker: () => InvariantChecker;
  /** Each hot range lies just after one of these keys. */
  readonly keys: readonly string[];
}

export function startHotRangeWorkload({ sim, checker, keys }: HotRangeWorkloadDeps): void {
  if (sim.options.splitLoad === 0) return;
  const ranges = keys.map((key) => Array.from({ length: KEYS_PER_READ }, (_, i) => `${key}~hot${i}`));
  const readAll = (): void => {
    const { groups } = checker();
    if (sim.isHealed || groups.length >= GROUPS_MAX) return;
    for (const { group, leader } of groups) {
      // The load moves on once a split has divided its range.
      const range = ranges.find((each) => each.every((key) => checker().groupOf(key) === group));
      if (range === undefined || leader === undefined) continue;
      const frame = readFrame(range);
      stampRequest(frame, FRAME.read, /* requestId */ 1, sim.options.timeoutMs, group);
      sendFrame(sim, leader.node, frame, () => undefined);
    }
    sim.schedule(READ_EVERY_MS, readAll);
  };
  readAll();
}
