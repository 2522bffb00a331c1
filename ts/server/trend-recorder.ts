// Keeps the last hour of the whole cluster in memory. Every server does, so the past of a node outlives it.
import type { Clock, Timer } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import { extended, POINT_EVERY_MS, type Point, pointOf } from '../doctor/trend.js';
import type { ClusterStatus } from '../proto/status.js';

export class TrendRecorder {
  points: readonly Point[] = [];
  readonly #ask: () => Promise<ClusterStatus>;
  readonly #clock: Clock;
  readonly #logger: Logger;
  #before: ClusterStatus | undefined;
  #timer: Timer | undefined;

  constructor(ask: () => Promise<ClusterStatus>, clock: Clock, logger: Logger) {
    this.#ask = ask;
    this.#clock = clock;
    this.#logger = logger;
    this.#tick();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #tick(): void {
    this.#timer = this.#clock.after(POINT_EVERY_MS, () => this.#tick());
    this.#record().catch((error) => this.#logger.debug('no point for the charts of the page', { error }));
  }

  async #record(): Promise<void> {
    const status = await this.#ask();
    const before = this.#before;
    this.#before = status;
    const own = status.replicas.find(({ id }) => id === status.answeredBy)?.vitals;
    if (own !== undefined) this.points = extended(this.points, [pointOf(own.timeMs, before, status)]);
  }
}
