// The `control-plane` profile. Most faults of the product are in long operations, but most of the CPU time of a run
// goes to its clients' calls and to its final checks. This profile keeps the operations, and little of the rest.
import { KiB, LIMITS } from '../../ts/base/limits.js';
import { Prng } from '../../ts/simulation/prng.js';
import type { Activity } from './overlaps/names.js';
import type { RunOptions } from './run-options.js';

/** @param options - The options of a run in which long operations overlap. */
export function withControlPlaneProfile(options: RunOptions): RunOptions {
  const { seed } = options;
  return withRollbacks(
    withDeadNodes(withLittleLoad(options), new Prng(seed, 'dead nodes')),
    new Prng(seed, 'aimed rollbacks'),
  );
}

/** In some runs, rollbacks are aimed at operations. The fault budget rarely allows them with fewer than three replicas. */
function withRollbacks(options: RunOptions, prng: Prng): RunOptions {
  if (!prng.chance(0.2)) return options;
  // Damage to logs and stores would usually exhaust the budget first.
  const omitted = [...prng.subset<Activity>(['replacement'], 0.7), ...prng.subset<Activity>(['rebuild'], 0.4)];
  const others = options.overlaps.filter((activity) => !omitted.includes(activity));
  return { ...options, overlaps: [...others, 'rollback'], replicasMin: prng.chance(0.8) ? 3 : options.replicasMin };
}

/** In some runs, the cluster soon replaces the replicas of a node that is down. That needs a spare node. */
function withDeadNodes(options: RunOptions, prng: Prng): RunOptions {
  if (!prng.chance(0.2)) return options;
  // With a corrupt log besides the dead node, few groups have a quorum.
  const others = prng.chance(0.4) ? options.overlaps : options.overlaps.filter((each) => each !== 'replacement');
  return {
    ...options,
    overlaps: [...others, 'dead-node'],
    replaceAfterMs: prng.pick([300, 1_000, 2_000]),
    nodes: Math.max(options.nodes, prng.pick([4, 4, 5])),
    // With fewer replicas, most shards of the node would have no quorum without it.
    replicasMin: Math.max(options.replicasMin, prng.pick([1, 3, 3])),
    serialOutages: false,
  };
}

function withLittleLoad(options: RunOptions): RunOptions {
  const prng = new Prng(options.seed, 'control plane');
  return {
    ...options,
    profile: 'control-plane',
    ...drawLightLoad(prng),
    // The logs stay short. Without these limits, they would never be compacted, and few replicas would need a snapshot.
    ...(prng.chance(0.7) && { segmentBytes: 64 * KiB, maxLogBytes: 1, trailingLogBytes: 1 }),
    snapshotStreamsMax: prng.pick([1, 2]),
    safetyMs: prng.pick([12_000, 16_000]),
    firstFaultMs: 2_000,
    // The nodes that stay down return later, so keeping them down only adds a check.
    healAll: prng.chance(0.1),
    serveMs: 500,
    checksReadiness: prng.chance(0.1),
    deepCheckEvery: 512,
    observeEveryMs: 50,
    ...drawSplitLoad(options),
    ...drawOptionalOperations(options),
  };
}

/** A shard splits by load only if there are more nodes than it has replicas. See hot-range-workload.ts. */
function drawSplitLoad({ seed, nodes }: RunOptions) {
  return { splitLoad: nodes > 3 && new Prng(seed, 'split load').chance(0.3) ? 10 : 0 } satisfies Partial<RunOptions>;
}

function drawOptionalOperations({ seed, overlaps }: RunOptions) {
  const operations = new Prng(seed, 'optional operations').subset<Activity>(['divergence', 'upgrade'], 0.2);
  // Only the background checks find a diverged replica.
  const checkIntervalMs = operations.includes('divergence') ? 4_000 : 0;
  return { overlaps: [...overlaps, ...operations], checkIntervalMs } satisfies Partial<RunOptions>;
}

/** Two slow clients. Their few calls still show a lost write or a stale read. */
function drawLightLoad(prng: Prng) {
  return {
    clients: 2,
    callersPerClient: 1,
    keys: 3,
    thinkMs: prng.pick([500, 2_000]),
    timeoutMs: 1_000,
    valueBytes: 8,
    readFraction: 0.2,
    callbackFraction: 0,
    httpClients: 0,
    redisClients: 0,
    sessionsMax: LIMITS.sessionsMax,
    coordinationWorkload: false,
    accessControl: false,
    backupWorkload: false,
    directReads: false,
    readLeaseMs: 0,
  } satisfies Partial<RunOptions>;
}
