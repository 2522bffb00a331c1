// The work of continuous backup on the leader. docs/internals/continuous-backup.md describes it.
import { Catalog, type PositionedPoint } from '../../backup/catalog.js';
import { hasOwnerMarker, missingMarkerError } from '../../backup/owner-marker.js';
import type { BackupTarget } from '../../backup/target.js';
import type { Clock, Random, Timer } from '../../base/clock.js';
import { EraftError, errorMessage } from '../../base/errors.js';
import { formatBytes } from '../../base/format.js';
import { KiB, MiB } from '../../base/limits.js';
import type { BackupSetting, BackupStatus } from '../../proto/continuous-backup.js';
import type { BackupSource } from './backup-source.js';
import type { ByteStream, Capture } from './capture.js';

/**
 * The time between restore points. It leaves time for the upload, so that the newest point stays younger than 10 s with
 * one shard and 60 s with several. Points of several shards are less frequent, because each briefly pauses writes.
 */
const POINT_INTERVAL_MS = { oneShard: 5_000, manyShards: 20_000 };
const RETRY_MS = 2_000;
const CAPTURE_TIMEOUT_MS = 5_000;
/**
 * A point is taken early once a shard's change log has grown by this much, a quarter of its capacity. The rest is for
 * the writes until the next poll, and during an upload.
 */
const BACKLOG_BYTES_MAX = 32 * MiB;
const POLL_MS_MIN = 500;
const POLL_MS_PER_SHARD = 20;
/**
 * A full backup is taken early once the chain's incremental backups reach this size, and twice that of its full backup.
 */
const LONG_CHAIN_BYTES = 1_024 * MiB;
/** What each incremental backup counts in addition to its size, because a restore fetches it separately. */
const FILE_COST_BYTES = 256 * KiB;
/** After a failed full backup, the next one waits this many times as long as the attempt took. */
const FULL_RETRY_FACTOR = 4;
const FULL_RETRY_MS_MAX = 600_000;
const PRUNE_INTERVAL_MS = 3_600_000;
const PRUNE_RETRY_MS = 30_000;
const RANGES_LISTED_MAX = 100;

type BackupEventType = 'backup-full' | 'backup-failed' | 'backup-resumed' | 'backup-gap';
/** The activities that run concurrently, and fail independently. */
type Activity = 'point' | 'full' | 'prune';

export interface BackupScheduleDeps {
  readonly source: Pick<BackupSource, 'capture' | 'pendingChangeBytes'>;
  readonly target: BackupTarget;
  readonly clusterId: string;
  readonly setting: BackupSetting;
  readonly shards: () => readonly { readonly group: number; readonly leader?: number | undefined }[];
  readonly clock: Clock;
  readonly unixMs: () => number;
  readonly random: Random;
  readonly report: (type: BackupEventType, message: string) => void;
  /** Ends the schedule, and all its uploads. */
  readonly signal: AbortSignal;
}

/**
 * Uploads restore points to one target, for one term of leadership.
 *
 * SAFETY: a chain has no hole, even if uploads fail or a deposed leader is still uploading.
 * Claim:   an incremental backup has exactly the changes since the point that it names as its predecessor.
 * Why:     the name and the change-log positions come from one value, `#previous`, which was captured before the new
 *          point. Two writers, or an upload that succeeds after it was given up, only make the chain branch.
 * Tested:  test/sim/kv/backup-schedule.test.ts, test/simulation/continuous-backup-workload.ts
 */
export class BackupSchedule {
  readonly #deps: BackupScheduleDeps;
  readonly #problems = new Map<Activity, string>();
  #catalog: Catalog | undefined;
  /** The point that the next incremental backup follows. Undefined if a new chain must start. */
  #previous: PositionedPoint | undefined;
  #blockedShard: number | undefined;
  #fullBytes = 0;
  #chainBytes = 0;
  /** The earliest start of the next full backup, and of the next pruning. Infinite while one runs. */
  #nextFullAt = 0;
  #nextPruneAt = 0;
  #timer: Timer | undefined;

  constructor(deps: BackupScheduleDeps) {
    this.#deps = deps;
    deps.signal.addEventListener('abort', () => this.#timer?.cancel());
  }

  get progress(): Omit<BackupStatus, keyof BackupSetting> {
    const newestPointMs = this.#catalog?.newestPoint?.timeMs;
    const problem = this.#problems.get('point') ?? this.#problems.get('full') ?? this.#problems.get('prune');
    return {
      ...(newestPointMs !== undefined && { newestPointMs, ageMs: Math.max(0, this.#deps.unixMs() - newestPointMs) }),
      ranges: this.#catalog?.ranges().slice(-RANGES_LISTED_MAX) ?? [],
      gaps: this.#catalog?.gaps().slice(1 - RANGES_LISTED_MAX) ?? [],
      ...(problem !== undefined && { problem }),
      ...(this.#blockedShard !== undefined && { blockedShard: this.#blockedShard }),
    };
  }

  /** Takes restore points until `signal` aborts. Never rejects, and may never resolve (see `#sleep`). */
  async run(): Promise<void> {
    const { clock, signal } = this.#deps;
    while (!signal.aborted) {
      const startedAt = clock.now();
      const succeeded = await this.#attempt('point', () => this.#takePoint());
      // Prune after a failure too: if the target is out of space, no point succeeds until backups are deleted.
      void this.#pruneIfDue();
      if (succeeded) await this.#waitForNextPoint(startedAt);
      else await this.#sleep(Math.min(this.#intervalMs, Math.max(RETRY_MS, this.#intervalMs / 4)));
    }
  }

  get #intervalMs(): number {
    const { shards, setting } = this.#deps;
    return Math.min(POINT_INTERVAL_MS[shards().length > 1 ? 'manyShards' : 'oneShard'], setting.fullEveryMs / 4);
  }

  async #waitForNextPoint(startedAt: number): Promise<void> {
    const { clock, source, shards } = this.#deps;
    for (;;) {
      const remainingMs = startedAt + this.#intervalMs - clock.now();
      const pollMs = Math.max(POLL_MS_MIN, POLL_MS_PER_SHARD * shards().length);
      await this.#sleep(Math.min(remainingMs, pollMs));
      if (remainingMs <= pollMs) return;
      // If a shard is unavailable, the next point reports it.
      const backlog = this.#previous && (await source.pendingChangeBytes(this.#previous.positions).catch(() => 0));
      if ((backlog ?? 0) >= BACKLOG_BYTES_MAX) return;
    }
  }

  async #takePoint(): Promise<void> {
    const catalog = await this.#openCatalog().catch(async (error) => {
      // A capture keeps the change logs recording, so that the chain can continue after the outage.
      (await this.#capture()).release();
      throw error;
    });
    const capture = await this.#capture();
    let fullUpload = Promise.resolve();
    try {
      const point = catalog.newPoint(capture);
      await this.#extendChain(catalog, point, capture);
      if (!this.#isFullDue(catalog, point)) return;
      this.#previous = point;
      fullUpload = this.#uploadFull(catalog, point, capture);
    } finally {
      void fullUpload.then(() => capture.release());
    }
  }

  /** Checks that the target is still the one that was enabled. The first call finds the end of the chain in it. */
  async #openCatalog(): Promise<Catalog> {
    const { target, clusterId, random, signal, report } = this.#deps;
    if (!(await hasOwnerMarker(target, clusterId, signal))) {
      this.#catalog = undefined;
      throw missingMarkerError(target);
    }
    if (this.#catalog !== undefined) return this.#catalog;
    const onDamage = ({ message }: Error) =>
      report('backup-failed', `retention keeps older backups, because ${message}`);
    const catalog = await Catalog.open(target, { writer: { clusterId, random }, signal, onDamage });
    this.#previous = await catalog.latest();
    const chain = catalog.chains().find(({ point }) => point.id === this.#previous?.id);
    this.#fullBytes = chain?.full.bytes ?? 0;
    this.#chainBytes = chain?.increments.reduce((sum, { bytes }) => sum + bytes + FILE_COST_BYTES, 0) ?? 0;
    this.#catalog = catalog;
    return catalog;
  }

  async #capture(): Promise<Capture> {
    const { clock, source, shards, signal } = this.#deps;
    signal.throwIfAborted();
    let deadline = clock.now() + CAPTURE_TIMEOUT_MS;
    let awaitedShard: number | undefined;
    try {
      const capture = await source.capture(
        () => !signal.aborted && clock.now() < deadline,
        (group) => {
          awaitedShard = group;
        },
      );
      // The capture's streams may retry until their upload stalls.
      deadline = Number.POSITIVE_INFINITY;
      this.#blockedShard = undefined;
      return capture;
    } catch (cause) {
      this.#blockedShard = shards().find(({ leader }) => leader === undefined)?.group ?? awaitedShard;
      if (this.#blockedShard === undefined) throw cause;
      const message = `a restore point needs shard ${this.#blockedShard}, which is unavailable: ${describeFailure(cause)}`;
      throw new EraftError('ERAFT_UNAVAILABLE', message, { cause });
    }
  }

  /** Uploads the changes since the previous point. If they are lost, the chain ends. */
  async #extendChain(catalog: Catalog, point: PositionedPoint, capture: Capture): Promise<void> {
    const previous = this.#previous;
    if (previous === undefined) return;
    try {
      const changes = capture.streamChanges(previous.positions);
      const bytes = await upload(changes, (file) => catalog.addIncrement(point, previous, file));
      this.#chainBytes += bytes + FILE_COST_BYTES;
      this.#previous = point;
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_HISTORY_LOST') throw error;
      this.#previous = undefined;
      // A chain whose full backup failed never had a restore point to lose.
      if (this.#problems.has('full') && catalog.newestPoint?.id !== previous.id) return;
      const since = new Date(previous.timeMs).toISOString();
      this.#deps.report('backup-gap', `no restore points from ${since} until the next full backup: ${error.message}`);
    }
  }

  #isFullDue({ newestFull }: Catalog, point: PositionedPoint): boolean {
    const { clock, setting } = this.#deps;
    if (clock.now() < this.#nextFullAt) return false;
    if (this.#previous === undefined || newestFull === undefined || this.#problems.has('full')) return true;
    const isChainLong = this.#chainBytes >= Math.max(LONG_CHAIN_BYTES, 2 * this.#fullBytes);
    // The difference is negative after a clock that was ahead has been corrected.
    return isChainLong || Math.abs(point.timeMs - newestFull.timeMs) >= setting.fullEveryMs;
  }

  async #uploadFull(catalog: Catalog, point: PositionedPoint, capture: Capture): Promise<void> {
    const { clock, report, target } = this.#deps;
    const startedAt = clock.now();
    this.#nextFullAt = Number.POSITIVE_INFINITY;
    this.#chainBytes = 0;
    const succeeded = await this.#attempt('full', async () => {
      this.#fullBytes = await upload(capture.streamFull(), (file) => catalog.addFull(point, file));
      report('backup-full', `wrote a full backup of ${formatBytes(this.#fullBytes)} to ${target.location}`);
    });
    const retryMs = Math.min(FULL_RETRY_FACTOR * (clock.now() - startedAt), FULL_RETRY_MS_MAX);
    this.#nextFullAt = succeeded ? 0 : clock.now() + retryMs;
  }

  async #pruneIfDue(): Promise<void> {
    const { clock, unixMs, setting } = this.#deps;
    const catalog = this.#catalog;
    if (catalog === undefined || clock.now() < this.#nextPruneAt) return;
    const { retentionMs } = setting;
    this.#nextPruneAt = Number.POSITIVE_INFINITY;
    const succeeded = await this.#attempt('prune', () => catalog.prune(unixMs() - retentionMs));
    this.#nextPruneAt = clock.now() + Math.min(retentionMs, succeeded ? PRUNE_INTERVAL_MS : PRUNE_RETRY_MS);
  }

  /** Returns whether `work` succeeded. Only the start and the end of a series of failures are reported as events. */
  async #attempt(activity: Activity, work: () => Promise<unknown>): Promise<boolean> {
    const { report } = this.#deps;
    try {
      await work();
      if (this.#problems.delete(activity) && this.#problems.size === 0)
        report('backup-resumed', 'continuous backup has resumed');
      return true;
    } catch (error) {
      const problem = describeFailure(error);
      if (this.#problems.size === 0) report('backup-failed', `continuous backup is failing: ${problem}`);
      this.#problems.set(activity, problem);
      return false;
    }
  }

  /** Never resolves once the schedule has ended, so the caller must hold no resources. */
  #sleep(ms: number): Promise<void> {
    const { clock, signal } = this.#deps;
    return new Promise((resolve) => {
      if (!signal.aborted) this.#timer = clock.after(Math.max(0, Math.ceil(ms)), resolve);
    });
  }
}

/** Returns the size of the file. Closes it even if a hanging target never finishes reading it. */
async function upload(file: ByteStream, put: (file: ByteStream) => Promise<void>): Promise<number> {
  let bytes = 0;
  async function* counted(): ByteStream {
    for await (const chunk of file) {
      bytes += chunk.length;
      yield chunk;
    }
  }
  try {
    await put(counted());
    return bytes;
  } finally {
    file.return().catch(() => undefined);
  }
}

/** Returns the error's message as a clause, without a final period. */
export function describeFailure(error: unknown): string {
  return errorMessage(error).replace(/\.$/, '');
}
