import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client/client.js';
import { BenchError } from '../lib/errors.js';

const POLL_MS = 250;
/** Long, because the first restore point needs a full backup. */
const POINT_TIMEOUT_MS = 300_000;

export interface BackupProgress {
  /** The number of restore points that were completed. */
  readonly points: number;
  /** The greatest age of the newest restore point. It is too high by at most one polling interval. */
  readonly greatestAgeMs: number;
}

/**
 * Follows a cluster's continuous backup. A backup that does not work costs nothing, so every method throws a
 * `BenchError` if the backup has a gap or a problem.
 */
export class BackupMonitor {
  readonly #client: Client;

  private constructor(client: Client) {
    this.#client = client;
  }

  /** Turns continuous backup on, and waits for the first restore point. */
  static async enable(client: Client, target: string): Promise<BackupMonitor> {
    await client.cluster.setBackup({ target });
    const monitor = new BackupMonitor(client);
    await monitor.waitForPointAfter(0);
    return monitor;
  }

  async waitForPointAfter(timeMs: number): Promise<void> {
    const deadline = Date.now() + POINT_TIMEOUT_MS;
    while ((await this.#newestPointMs()) <= timeMs) {
      if (Date.now() > deadline) throw new BenchError(`the backup made no progress for ${POINT_TIMEOUT_MS} ms`);
      await delay(POLL_MS);
    }
  }

  /** Returns the result of `work`, and the progress that the backup made until then. */
  observe<T>(work: Promise<T>): Promise<[T, BackupProgress]> {
    let isDone = false;
    const result = work.finally(() => {
      isDone = true;
    });
    return Promise.all([result, this.#pollUntil(() => isDone)]);
  }

  async #pollUntil(isDone: () => boolean): Promise<BackupProgress> {
    const progress = { points: 0, greatestAgeMs: 0 };
    let previousMs = await this.#newestPointMs();
    while (!isDone()) {
      await delay(POLL_MS);
      const newestMs = await this.#newestPointMs();
      progress.greatestAgeMs = Math.max(progress.greatestAgeMs, Date.now() - previousMs);
      if (newestMs > previousMs) progress.points++;
      previousMs = Math.max(previousMs, newestMs);
    }
    return progress;
  }

  async #newestPointMs(): Promise<number> {
    const status = await this.#client.cluster.backupStatus();
    if (status === null || status.gaps.length > 0 || status.problem !== undefined)
      throw new BenchError(`the measurement is invalid: the backup has a gap or a problem: ${JSON.stringify(status)}`);
    return status.newestPointMs ?? 0;
  }
}
