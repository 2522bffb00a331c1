import { SAMPLE_INTERVAL_MS } from '../doctor/trend.js';
import type { NodeStatus } from '../proto/status.js';

const SAMPLES_PER_MINUTE = 60_000 / SAMPLE_INTERVAL_MS;
/** Evictions are rarer than rejections, so they are reported for longer. */
const EVICTION_SAMPLES = 10 * SAMPLES_PER_MINUTE;

/** Running totals of this node: the requests rejected with ERAFT_OVERLOADED, and the connections that pools closed. */
type OverloadCounts = Readonly<Record<'rejections' | 'evictions', number>>;

/** Counts this node's recent rejections and evictions for its status, from which `eraft doctor` detects overload. */
export class OverloadHistory {
  /** Oldest first. */
  #samples: readonly OverloadCounts[] = [];

  /** Must be called once per `SAMPLE_INTERVAL_MS`. */
  add(counts: OverloadCounts): void {
    this.#samples = [...this.#samples.slice(-EVICTION_SAMPLES), counts];
  }

  get statusFields(): Partial<NodeStatus> {
    const recentOverloads = this.#increase('rejections', SAMPLES_PER_MINUTE);
    const recentEvictions = this.#increase('evictions', EVICTION_SAMPLES);
    return { ...(recentOverloads > 0 && { recentOverloads }), ...(recentEvictions > 0 && { recentEvictions }) };
  }

  /** Returns how much a total has grown in the last `intervals` sampling intervals. */
  #increase(name: keyof OverloadCounts, intervals: number): number {
    const counts = this.#samples.slice(-1 - intervals);
    return (counts.at(-1)?.[name] ?? 0) - (counts[0]?.[name] ?? 0);
  }
}
