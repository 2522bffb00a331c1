// The backups of the endurance test. Continuous backup runs under all faults. Its restore points, and backup files, are
// restored with the CLI and verified against the workloads.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { link, mkdir, readdir, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { Redis } from 'ioredis';
import { DirectoryTarget } from '../../ts/backup/target/directory-target.js';
import type { RestorePoint } from '../../ts/backup/target/object-format.js';
import { Client } from '../../ts/client.js';
import { chainAt, survey } from '../support/backup-location.js';
import { ServerProcess } from '../support/server-process.js';
import { CALL_TIMEOUT_MS, type EnduranceCluster, freePorts, HOST, type Ports } from './cluster.js';
import type { Report } from './report.js';
import { contentsOf, verifyState } from './state.js';
import type { CaptureInterval, WriteCounts } from './write-counts.js';

export const BACKUP_DIR = 'backups';
/** How long faults may delay full backups and pruning. */
const DELAY_MS_MAX = 300_000;
const POLL_MS = 500;

interface BackupsOptions {
  readonly cluster: EnduranceCluster;
  readonly adminClient: Client;
  readonly counts: WriteCounts;
  readonly report: Report;
  readonly fullEveryMs: number;
}

export class Backups {
  readonly #options: BackupsOptions;
  readonly #target: string;
  readonly #retentionMs: number;
  /** All restored stores reuse these ports, because `freePort` allocates from a small range and never repeats one. */
  #ports: Ports | undefined;

  constructor(options: BackupsOptions) {
    this.#options = options;
    this.#target = options.report.path(BACKUP_DIR);
    this.#retentionMs = 2 * options.fullEveryMs;
  }

  async enable(): Promise<void> {
    const { adminClient, fullEveryMs } = this.#options;
    await adminClient.cluster.setBackup({ target: this.#target, fullEveryMs, retentionMs: this.#retentionMs });
  }

  /** Waits for a restore point that has all writes up to `timeMs`. */
  async waitForPointAfter(timeMs: number): Promise<void> {
    while (((await survey(new DirectoryTarget(this.#target))).points.at(-1)?.startedAtMs ?? 0) <= timeMs)
      await delay(POLL_MS);
  }

  /** Asserts that the chains are intact and without gaps, and that expired ones have been deleted. */
  async verifyCatalog(): Promise<void> {
    const { cluster, report, fullEveryMs } = this.#options;
    await this.#withCopyOfTarget(async (location, { points, index, gaps }) => {
      const oldestAgeMs = Date.now() - (points[0]?.timeMs ?? 0);
      report.log(`  ${points.length} points in ${index.chains.length} chains, up to ${oldestAgeMs} ms old`);
      await cluster.runCli('backup', 'verify', location);
      assert.deepEqual({ gaps }, { gaps: [] });
      // A chain expires once the next one is older than the retention, and pruning runs once per retention period.
      assert.ok(oldestAgeMs < fullEveryMs + 2 * this.#retentionMs + DELAY_MS_MAX, 'expired backups were not deleted');
    });
  }

  /**
   * Restores the point that `choose` selects from all points, which are ordered by time, and verifies it.
   *
   * @param expected - If given, the result of `contentsOf` that the restored store must have.
   */
  async verifyPoint(choose: (points: RestorePoint[]) => RestorePoint | undefined, expected?: unknown): Promise<void> {
    const { report } = this.#options;
    await this.#withCopyOfTarget(async (location, { points }) => {
      const point = choose(points) ?? assert.fail('there is no restore point');
      const time = new Date(point.timeMs).toISOString();
      const { increments } = await chainAt(new DirectoryTarget(location), { atMs: point.timeMs });
      report.log(`  point ${time}, with ${increments.length} incremental backups`);
      await this.#restoreAndVerify([location, '--at', time], point, expected);
      report.count('restore points verified');
    });
  }

  /** Like `verifyPoint`, for a new backup file. */
  async verifyFile(expected?: unknown): Promise<void> {
    const { adminClient, report } = this.#options;
    await this.#withRestoreDir(async (file) => {
      const startedAtMs = Date.now();
      await writeFile(file, adminClient.backup());
      await this.#restoreAndVerify([file], { startedAtMs, timeMs: Date.now() }, expected);
      report.count('backup files verified');
    });
  }

  /** The store runs in another process, so that the memory of this process reflects only the clients. */
  async #restoreAndVerify(source: readonly string[], interval: CaptureInterval, expected: unknown): Promise<void> {
    const { cluster, counts, report } = this.#options;
    this.#ports ??= await freePorts();
    const { port, peerPort, redisPort } = this.#ports;
    const dir = report.path('restore/data');
    await cluster.runCli('restore', ...source, '--dir', dir);
    const options = { executable: cluster.executable, env: {} };
    const server = await ServerProcess.launch(options, dir, port, peerPort, '--redis-listen', `${HOST}:${redisPort}`);
    const redis = new Redis(redisPort, HOST);
    try {
      await using client = await Client.connect(`${HOST}:${port}`, { timeoutMs: CALL_TIMEOUT_MS });
      await verifyState({ client, redis }, counts, interval);
      if (expected !== undefined) assert.deepEqual(await contentsOf({ client, redis }), expected);
    } finally {
      redis.disconnect();
      await server.stop();
    }
  }

  /**
   * Copies the target by hard links, so that pruning cannot delete a chain that is being read. Pruning deletes the
   * newest file first and this links the oldest first, so no chain of the copy has a hole.
   */
  async #withCopyOfTarget(
    body: (location: string, listing: Awaited<ReturnType<typeof survey>>) => Promise<void>,
  ): Promise<void> {
    await this.#withRestoreDir(async (location) => {
      await mkdir(location);
      for (const name of (await readdir(this.#target)).sort())
        await link(join(this.#target, name), join(location, name)).catch(({ code }) => assert.equal(code, 'ENOENT'));
      await body(location, await survey(new DirectoryTarget(location)));
    });
  }

  /** Calls `body` with a path for a backup. Only the files of the first failure are kept, which bounds the disk use. */
  async #withRestoreDir(body: (backupPath: string) => Promise<void>): Promise<void> {
    const { report } = this.#options;
    const [dir, keptDir] = [report.path('restore'), report.path('failed-restore')];
    await mkdir(dir);
    try {
      await body(join(dir, 'backup'));
    } catch (error) {
      if (!existsSync(keptDir)) await rename(dir, keptDir);
      throw error;
    } finally {
      await rm(dir, { recursive: true, force: true });
    }
  }
}
