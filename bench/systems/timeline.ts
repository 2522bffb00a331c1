// Records how a cluster and its load change during a long run.
import { MiB } from '../../ts/base/limits.js';
import { sampleDuring } from '../lib/usage.js';
import { RATE, type TimelinePoint } from '../runner/scenario.js';
import type { Driver } from './driver.js';
import type { EraftCluster } from './eraft-cluster.js';

const INTERVAL_MS = 4_000;
export const PENDING = 'Awaiting compaction, MiB';
export const LOG = 'Log, MiB';

export class Timeline {
  /** The name of the current part of the run. */
  step = '';
  readonly points: TimelinePoint[] = [];
  readonly #cluster: EraftCluster;
  readonly #driver: Driver;
  readonly #startedMs = performance.now();
  #previous = { seconds: 0, completed: 0 };

  constructor(cluster: EraftCluster, driver: Driver) {
    this.#cluster = cluster;
    this.#driver = driver;
  }

  async recordDuring(work: Promise<unknown>): Promise<void> {
    await sampleDuring(work, INTERVAL_MS, () => this.#addPoint());
  }

  /** Each metric is the highest of the nodes that respond. */
  async #addPoint(): Promise<void> {
    const previous = this.#previous;
    const completed = await this.#driver.worker.completedCount();
    const seconds = (performance.now() - this.#startedMs) / 1_000;
    this.#previous = { seconds, completed };
    const scrapes = await Promise.allSettled(this.#cluster.nodes.map((node) => this.#cluster.metrics(node)));
    const highest = (name: string): number =>
      Math.max(0, ...scrapes.map((scrape) => (scrape.status === 'fulfilled' ? scrape.value(name) : 0)));
    const figures = {
      [RATE]: Math.round((completed - previous.completed) / (seconds - previous.seconds)),
      [PENDING]: Math.round(highest('eraft_store_compaction_pending_bytes') / MiB),
      [LOG]: Math.round(highest('eraft_log_bytes') / MiB),
      Backlog: highest('eraft_compaction_backlog'),
      Stalled: highest('eraft_store_stalled'),
    };
    this.points.push({ seconds, step: this.step, figures });
  }
}
