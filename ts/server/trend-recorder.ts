// Keeps an hour of metric samples for the whole cluster in memory, for the charts of the web console. Every node
// records all nodes, so the history of a failed node is still available from the others.
import type { Clock, Timer } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import { appendTrendPoints, computeTrendPoint, SAMPLE_INTERVAL_MS, type TrendPoint } from '../doctor/trend.js';
import type { NodeStatus } from '../proto/status.js';
import type { NodeView } from './node-interface.js';

const SAMPLES_PER_MINUTE = 60_000 / SAMPLE_INTERVAL_MS;
/** Evictions are rarer than rejections, so they are reported for longer. */
const EVICTION_SAMPLES = 10 * SAMPLES_PER_MINUTE;

type StatusSource = Pick<NodeView, 'nodeId' | 'nodeStatuses'>;

/** Running totals of this node: the requests rejected with ERAFT_OVERLOADED, and the connections that pools closed. */
export type OverloadCounts = Readonly<Record<'rejections' | 'evictions', number>>;

export class TrendRecorder {
  /** One point per sampling interval, with the rates and latencies of that interval. Oldest first. */
  points: readonly TrendPoint[] = [];
  readonly #node: StatusSource;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #countOverloads: () => Promise<OverloadCounts>;
  /** The latest results of `#countOverloads`, oldest first. */
  #overloadCounts: readonly OverloadCounts[] = [];
  #previousStatuses: readonly NodeStatus[] = [];
  #timer: Timer | undefined;

  constructor(node: StatusSource, clock: Clock, logger: Logger, countOverloads: () => Promise<OverloadCounts>) {
    this.#countOverloads = countOverloads;
    this.#node = node;
    this.#clock = clock;
    this.#logger = logger;
    this.#tick();
  }

  /** This node's recent rejections and evictions, which are sampled at the same interval. */
  get statusFields(): Partial<NodeStatus> {
    const recentOverloads = this.#increase('rejections', SAMPLES_PER_MINUTE);
    const recentEvictions = this.#increase('evictions', EVICTION_SAMPLES);
    return { ...(recentOverloads > 0 && { recentOverloads }), ...(recentEvictions > 0 && { recentEvictions }) };
  }

  #increase(name: keyof OverloadCounts, samples: number): number {
    const counts = this.#overloadCounts.slice(-1 - samples);
    return (counts.at(-1)?.[name] ?? 0) - (counts[0]?.[name] ?? 0);
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #tick(): void {
    this.#timer = this.#clock.after(SAMPLE_INTERVAL_MS, () => this.#tick());
    this.#record().catch((error) =>
      this.#logger.debug('cannot collect a metric sample for the web console', { error }),
    );
  }

  async #record(): Promise<void> {
    const [overloads, statuses] = await Promise.all([this.#countOverloads(), this.#node.nodeStatuses()]);
    this.#overloadCounts = [...this.#overloadCounts.slice(-EVICTION_SAMPLES), overloads];
    const previous = this.#previousStatuses;
    this.#previousStatuses = statuses;
    // The point takes its timestamp from the vitals of this node.
    const ownVitals = statuses.find(({ id }) => id === this.#node.nodeId)?.vitals;
    if (ownVitals !== undefined)
      this.points = appendTrendPoints(this.points, [computeTrendPoint(ownVitals.timeMs, previous, statuses)]);
  }
}
