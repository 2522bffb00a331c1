// Measures the throughput cost of log compaction and snapshots under load, and the disk usage that remains with them.
import { join } from 'node:path';
import type { BenchContext } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { type EraftLoadOptions, type LoadMetrics, runEraftLoad } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { type Measurable, measureInterleaved, type RoundResults } from '../lib/rounds.js';
import { diskBytesOf } from '../soak/resource-sampler.js';

export interface CompactionPlan {
  readonly rounds: number;
  /** The duration of each measurement. */
  readonly seconds: number;
}

/**
 * With `never`, the log grows and no snapshots are taken. With `always`, the log is compacted continuously and a
 * snapshot is taken every few seconds.
 */
export type CompactionMode = 'never' | 'always';

export interface CompactionResult {
  readonly never: RoundResults<LoadMetrics>;
  readonly always: RoundResults<LoadMetrics>;
  readonly maxLogBytes: number;
  /**
   * The peak size of the compacting leader's data directory, excluding the RocksDB store: mostly its log and snapshots.
   */
  readonly peakNonStoreBytes: number;
  /** The number of snapshots that the leader took. */
  readonly snapshots: number;
}

const MIB = 1024 * 1024;
const MAX_LOG_BYTES = 256 * MIB; // Four WAL segments, the minimum allowed.
const SNAPSHOT_EVERY_MS = 4_000;
const SAMPLE_EVERY_MS = 250;
const MAX_LOG_BYTES_BY_MODE: { readonly [C in CompactionMode]: string } = {
  never: '-1',
  always: String(MAX_LOG_BYTES),
};

/** 1,000 concurrent callers that overwrite 100,000 keys. */
const LOAD: Omit<EraftLoadOptions, 'seconds'> = {
  workload: 'put',
  connections: 100,
  inFlight: 10,
  keys: 100_000,
  keyBytes: 8,
  valueBytes: 256,
};

/**
 * Alternates the load between two clusters, with and without compaction; the other cluster is idle. One node of each is
 * down, so the log is retained for it and only `maxLogBytes` triggers compaction.
 */
export async function measureCompaction(
  plan: CompactionPlan,
  { workspace, logProgress }: BenchContext,
): Promise<CompactionResult> {
  const load = { ...LOAD, seconds: plan.seconds };
  const clusters: EraftCluster[] = [];
  const start = async (mode: CompactionMode): Promise<EraftCluster> => {
    const cluster = await EraftCluster.start(workspace, {
      nodes: 3,
      name: mode,
      flags: ['--max-log-bytes', MAX_LOG_BYTES_BY_MODE[mode]],
    });
    clusters.push(cluster);
    await cluster.killNode((await cluster.leaderId()) === 3 ? 2 : 3);
    return cluster;
  };
  try {
    const never = await start('never');
    const always = await start('always');
    const monitor = new LeaderMonitor(join(workspace.dir, 'always', `node-${await always.leaderId()}`));
    const measurables: Measurable<LoadMetrics>[] = [
      { name: 'never', measure: () => runEraftLoad(workspace, never, load) },
      { name: 'always', measure: () => monitor.runDuring(always, () => runEraftLoad(workspace, always, load)) },
    ];
    const measured = await measureInterleaved(measurables, plan.rounds, (name, round, { opsPerSecond }) =>
      logProgress(`compaction ${name}, round ${round}: ${Math.round(opsPerSecond)} puts/s`),
    );
    if (measured.never === undefined || measured.always === undefined)
      throw new BenchError('no measurements were taken');
    const { peakNonStoreBytes, snapshots } = monitor;
    return { never: measured.never, always: measured.always, maxLogBytes: MAX_LOG_BYTES, peakNonStoreBytes, snapshots };
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.stop()));
  }
}

/** Triggers periodic snapshots on the leader during a measurement, and samples the size of its data directory. */
class LeaderMonitor {
  readonly #dataDir: string;
  peakNonStoreBytes = 0;
  snapshots = 0;

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
  }

  async runDuring<T>(cluster: EraftCluster, run: () => Promise<T>): Promise<T> {
    const sampleTimer = setInterval(() => this.#sampleDiskUsage(), SAMPLE_EVERY_MS);
    const endpoint = await cluster.leaderEndpoint();
    let lastSnapshot: Promise<void> = Promise.resolve();
    const snapshotTimer = setInterval(() => {
      lastSnapshot = this.#takeSnapshot(endpoint);
    }, SNAPSHOT_EVERY_MS);
    try {
      return await run();
    } finally {
      clearInterval(sampleTimer);
      clearInterval(snapshotTimer);
      await lastSnapshot;
    }
  }

  #sampleDiskUsage(): void {
    const nonStoreBytes = diskBytesOf(this.#dataDir) - diskBytesOf(join(this.#dataDir, 'store'));
    this.peakNonStoreBytes = Math.max(this.peakNonStoreBytes, nonStoreBytes);
  }

  async #takeSnapshot(endpoint: string): Promise<void> {
    const { ok } = await fetch(`http://${endpoint}/v1/snapshot`, { method: 'POST' });
    if (ok) this.snapshots += 1;
  }
}
