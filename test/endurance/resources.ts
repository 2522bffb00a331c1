// Samples the memory, file descriptors and disk space that an endurance run uses, and decides whether they grow.
import { join } from 'node:path';
import { LIMITS, MiB } from '../../ts/base/limits.js';
import { collectGarbage } from '../support/garbage.js';
import { BACKUP_DIR } from './backups.js';
import type { EnduranceCluster, Machine } from './cluster.js';
import { detectDrift, median, POINTS_MIN } from './drift.js';
import type { Report } from './report.js';
import { descriptorCountsOf, diskBytesOf, privateBytesOf } from './usage.js';

/** The change logs grow for their whole retention period, and RocksDB frees their oldest rows some time later. */
export const WARM_UP_MS = 3 * LIMITS.changeLogRetentionMs;
/** The tolerated growth in file descriptors without recent store files. After the warm-up, samples vary by about 20. */
const FD_GROWTH_MAX = 24;
const SERIES = [
  ['nodeMemoryWithGarbage', 'memory'],
  ['nodeMemory', 'memory'],
  ['clientMemory', 'memory'],
  ['data', 'disk'],
] as const;

const formatBytes = (bytes: number): string => `${(bytes / MiB).toFixed(1)} MiB`;

/**
 * Returns the size of this process's live objects and buffers. Its RSS is unsuitable for detecting a leak in the
 * clients, because the process also verifies whole backups, and its RSS does not fall back after such a peak.
 */
function retainedBytes(): number {
  // Buffers are freed in the background. The second collection waits for that.
  collectGarbage();
  collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

/** Only the first node's process is sampled. It is not restarted after the upgrade, so that a leak becomes visible. */
export class Resources {
  readonly #cluster: EnduranceCluster;
  readonly #report: Report;
  readonly #startedAt = performance.now();
  readonly #samples: Record<(typeof SERIES)[number][0] | 'fdCount', number>[] = [];
  readonly #memoryWithGarbageInRound: number[] = [];

  constructor(cluster: EnduranceCluster, report: Report) {
    this.#cluster = cluster;
    this.#report = report;
  }

  /** The garbage varies by 150 MiB between collections, so a round reports the median of several samples. */
  sampleMemoryWithGarbage(): void {
    this.#memoryWithGarbageInRound.push(privateBytesOf(this.#cluster.machines[0]?.server?.pid ?? 0));
  }

  /** Samples all resources at the end of a round. */
  async sample(): Promise<void> {
    this.sampleMemoryWithGarbage();
    const { machines } = this.#cluster;
    const sampled = machines[0] as Machine;
    const pid = sampled.server?.pid ?? 0;
    const sizes = {
      nodeMemoryWithGarbage: median(this.#memoryWithGarbageInRound.splice(0)),
      nodeMemory: await this.#cluster.retainedBytes(sampled),
      clientMemory: retainedBytes(),
      clientRss: process.memoryUsage.rss(),
      data: machines.reduce((sum, machine) => sum + diskBytesOf(this.#cluster.dataDir(machine)), 0),
      backups: diskBytesOf(this.#report.path(BACKUP_DIR)),
    };
    const storeDir = join(this.#cluster.dataDir(sampled), 'store');
    const { total, withoutRecentFiles: fdCount } = descriptorCountsOf(pid, storeDir);
    const formatted = Object.entries(sizes).map(([name, bytes]) => `${name} ${formatBytes(bytes)}`);
    const descriptors = `file descriptors ${total} (${fdCount} without recent store files)`;
    this.#report.log(`  resources: ${formatted.join(', ')}, ${descriptors}`);
    if (performance.now() - this.#startedAt > WARM_UP_MS) this.#samples.push({ ...sizes, fdCount });
  }

  /** Reports each resource that has grown since the warm-up as a failure. */
  checkGrowth(): void {
    if (this.#samples.length < POINTS_MIN) {
      this.#report.log('  not checked: the run is too short');
      return;
    }
    for (const [name, kind] of SERIES) {
      const drift = detectDrift(
        kind,
        this.#samples.map((sample) => sample[name]),
      );
      const text = `median ${formatBytes(drift.median)}, growth ${formatBytes(drift.growth)}`;
      this.#report.judgeGrowth(name, drift.hasDrifted, text);
    }
    const fdCounts = this.#samples.map(({ fdCount }) => fdCount);
    // The first and the last samples must be different ones, also in a short run.
    const count = Math.min(POINTS_MIN, Math.floor(fdCounts.length / 2));
    const [first, last] = [median(fdCounts.slice(0, count)), median(fdCounts.slice(-count))];
    const hasGrown = last > first + FD_GROWTH_MAX;
    this.#report.judgeGrowth('file descriptors without recent store files', hasGrown, `from ${first} to ${last}`);
  }
}
