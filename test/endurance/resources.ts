// Samples the memory, file descriptors and disk space that an endurance run uses, and decides whether they grow.
import { readdirSync } from 'node:fs';
import { rssBytesOf } from '../../bench/lib/processes.js';
import { median } from '../../bench/lib/rounds.js';
import { diskBytesOf } from '../../bench/soak/resource-sampler.js';
import { detectDrift, formatAmount, POINTS_MIN } from '../../bench/soak/verdict.js';
import { LIMITS } from '../../ts/base/limits.js';
import { collectGarbage } from '../support/garbage.js';
import { BACKUP_DIR } from './backups.js';
import type { EnduranceCluster } from './cluster.js';
import type { Report } from './report.js';

/** The change logs grow for their whole retention period, and RocksDB frees their oldest rows some time later. */
const WARM_UP_MS = 3 * LIMITS.changeLogRetentionMs;
/** The tolerated growth in open file descriptors. Their number varies with the open SST files and connections. */
const FD_GROWTH_MAX = 32;
const SERIES = [
  ['nodeMemory', 'rss'],
  ['clientMemory', 'rss'],
  ['data', 'disk'],
] as const;

/**
 * Returns the size of this process's live objects and buffers. Its RSS is unsuitable for detecting a leak in the clients,
 * because the process also verifies whole backups, and its RSS does not fall back after such a peak.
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

  constructor(cluster: EnduranceCluster, report: Report) {
    this.#cluster = cluster;
    this.#report = report;
  }

  sample(): void {
    const { machines } = this.#cluster;
    const pid = machines[0]?.server?.pid ?? 0;
    const sizes = {
      nodeMemory: rssBytesOf(pid),
      clientMemory: retainedBytes(),
      clientRss: process.memoryUsage.rss(),
      data: machines.reduce((sum, machine) => sum + diskBytesOf(this.#cluster.dataDir(machine)), 0),
      backups: diskBytesOf(this.#report.path(BACKUP_DIR)),
    };
    const fdCount = readdirSync(`/proc/${pid}/fd`).length;
    const formatted = Object.entries(sizes).map(([name, bytes]) => `${name} ${formatAmount('disk', bytes)}`);
    this.#report.log(`  resources: ${formatted.join(', ')}, file descriptors ${fdCount}`);
    if (performance.now() - this.#startedAt > WARM_UP_MS) this.#samples.push({ ...sizes, fdCount });
  }

  /** Reports each resource that has grown since the warm-up as a failure. */
  checkGrowth(): void {
    if (this.#samples.length < POINTS_MIN) {
      this.#report.log('  not checked: the run is too short');
      return;
    }
    for (const [name, kind] of SERIES) {
      const drift = detectDrift({ name, kind, values: this.#samples.map((sample) => sample[name]) });
      const text = `median ${formatAmount(kind, drift.median)}, growth ${formatAmount(kind, drift.growth)}`;
      this.#conclude(name, drift.verdict === 'drift', text);
    }
    const fdCounts = this.#samples.map(({ fdCount }) => fdCount);
    const [first, last] = [median(fdCounts.slice(0, POINTS_MIN)), median(fdCounts.slice(-POINTS_MIN))];
    this.#conclude('file descriptors', last > first + FD_GROWTH_MAX, `from ${first} to ${last}`);
  }

  #conclude(name: string, hasGrown: boolean, text: string): void {
    if (hasGrown) this.#report.fail(`growth of ${name}`, text);
    else this.#report.log(`  ${name}: steady, ${text}`);
  }
}
