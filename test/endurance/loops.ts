// Runs the workloads of the endurance test. Each repeats one operation until the test ends, even after a failure.
import { setTimeout as delay } from 'node:timers/promises';
import type { Prng } from '../../ts/simulation/prng.js';
import type { Report } from './report.js';

/** The mean pause between two operations of a loop. It leaves most of a two-core machine to the nodes. */
const PAUSE_MS = 40;

export class Loops {
  readonly #report: Report;
  readonly #prng: Prng;
  readonly #running: Promise<void>[] = [];
  readonly #slowestMs = new Map<string, number>();
  #isStopping = false;

  constructor(report: Report, prng: Prng) {
    this.#report = report;
    this.#prng = prng;
  }

  /** Several loops may have the same name. */
  start(name: string, operation: () => Promise<void>, meanPauseMs = PAUSE_MS): void {
    this.#running.push(this.#repeat(name, operation, () => this.#prng.exponential(meanPauseMs)));
  }

  /**
   * Starts a loop that runs one operation per `meanIntervalMs`, provided that they take less than that on average. If
   * it falls behind, it omits its pauses until it has caught up.
   */
  startAtFixedRate(name: string, operation: () => Promise<void>, meanIntervalMs: number): void {
    let dueAt = performance.now();
    const nextPauseMs = (): number => {
      dueAt += this.#prng.exponential(meanIntervalMs);
      return Math.max(0, dueAt - performance.now());
    };
    this.#running.push(this.#repeat(name, operation, nextPauseMs));
  }

  /** Records a failure if `work` rejects. Unlike a loop, `work` runs only once, and `stop` does not wait for it. */
  observe(name: string, work: Promise<void>): void {
    work.catch((error) => this.#report.fail(`workload ${name}`, error));
  }

  /** Formats the duration of each workload's slowest operation since the last call. */
  takeSlowest(): string {
    const slowest = [...this.#slowestMs].sort().map(([name, ms]) => `${name} ${ms.toFixed(0)}`);
    this.#slowestMs.clear();
    return slowest.join(', ');
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
  }

  async #repeat(name: string, operation: () => Promise<void>, nextPauseMs: () => number): Promise<void> {
    while (!this.#isStopping) {
      const startedAt = performance.now();
      await operation().catch((error) => this.#report.fail(`workload ${name}`, error));
      this.#report.count(`operations of ${name}`);
      this.#slowestMs.set(name, Math.max(this.#slowestMs.get(name) ?? 0, performance.now() - startedAt));
      await delay(nextPauseMs());
    }
  }
}
