// Keeps an hour of metric samples for the whole cluster in memory, for the charts of the web console. Every node
// records all nodes, so the history of a failed node is still available from the others.
import type { Clock, Timer } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import { appendTrendPoints, computeTrendPoint, SAMPLE_INTERVAL_MS, type TrendPoint } from '../doctor/trend.js';
import type { NodeStatus } from '../proto/status.js';
import type { NodeView } from './node-interface.js';

type StatusSource = Pick<NodeView, 'nodeId' | 'nodeStatuses'>;

export class TrendRecorder {
  /** One point per sampling interval, with the rates and latencies of that interval. Oldest first. */
  points: readonly TrendPoint[] = [];
  readonly #node: StatusSource;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #onSample: () => Promise<void>;
  #previousStatuses: readonly NodeStatus[] = [];
  #timer: Timer | undefined;

  /** @param onSample - Called at the start of each sample, for measurements that need the same interval. */
  constructor(node: StatusSource, clock: Clock, logger: Logger, onSample: () => Promise<void>) {
    this.#node = node;
    this.#clock = clock;
    this.#logger = logger;
    this.#onSample = onSample;
    this.#tick();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #tick(): void {
    this.#timer = this.#clock.after(SAMPLE_INTERVAL_MS, () => this.#tick());
    Promise.all([this.#onSample(), this.#record()]).catch((error) =>
      this.#logger.debug('cannot collect a metric sample for the web console', { error }),
    );
  }

  async #record(): Promise<void> {
    const statuses = await this.#node.nodeStatuses();
    const previous = this.#previousStatuses;
    this.#previousStatuses = statuses;
    // The point takes its timestamp from the vitals of this node.
    const ownVitals = statuses.find(({ id }) => id === this.#node.nodeId)?.vitals;
    if (ownVitals !== undefined)
      this.points = appendTrendPoints(this.points, [computeTrendPoint(ownVitals.timeMs, previous, statuses)]);
  }
}
