// Measures the health data that `eraft doctor` and the web console evaluate. There is no timer: measurements are taken
// only when a status is requested.
import { readdir, statfs } from 'node:fs/promises';
import { isOutOfDescriptors, memoryUsage, openFilesLimit, residentMemoryLimit } from '../../base/process-limits.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { FollowerLag, Vitals } from '../../proto/vitals.js';
import type { Storage } from '../../storage/index.js';
import type { NodeDeps } from '../node-deps.js';

const SAMPLE_INTERVAL_MS = 60_000;
/** The window over which fsync latency and elections are reported. */
const RECENT_WINDOW_MS = 5 * SAMPLE_INTERVAL_MS;
/** With fewer fsyncs in the window, the latency is averaged over the whole uptime instead. */
const RECENT_SYNCS_MIN = 10;
const RESOURCE_POLL_MS = 4_000;
const LAGGING_FOLLOWERS_LISTED_MAX = 64;

interface CounterSample {
  readonly at: number;
  /** The Raft term of the meta group. */
  readonly term: number;
  /** The number of fsyncs since startup. `syncMicros` is their total duration. */
  readonly syncCount: number;
  readonly syncMicros: number;
}

interface VitalSignsDeps extends NodeDeps<'cluster' | 'clock' | 'counters'> {
  readonly memoryBudgetBytes: number;
  readonly storage: Pick<Storage, 'stats'>;
  readonly dir: string;
}

export class VitalSigns {
  readonly memoryLimitBytes = residentMemoryLimit();
  readonly #deps: VitalSignsDeps;
  readonly #startedAt: number;
  readonly #startedUnixMs = Date.now();
  #samples: CounterSample[] = [];
  #resourceUsage: Pick<Vitals, 'files' | 'disk'> = {};
  /** The last known limit on open files. */
  #filesMax = openFilesLimit();
  #nextPollAt = 0;

  constructor(deps: VitalSignsDeps) {
    this.#deps = deps;
    this.#startedAt = deps.clock.now();
  }

  /** The wall clock, as Unix time. */
  get timeMs(): number {
    return Date.now();
  }

  /** Returns the current measurements. The storage engine must be open. */
  read(): Vitals {
    const { cluster, clock, counters, storage } = this.#deps;
    const { syncCount, syncMicros } = storage.stats();
    const sample = { at: clock.now(), term: cluster.metaReplica.term, syncCount, syncMicros };
    const oldestSample = this.#recordSample(sample);
    const baseline =
      syncCount - oldestSample.syncCount >= RECENT_SYNCS_MIN ? oldestSample : { syncCount: 0, syncMicros: 0 };
    const syncs = syncCount - baseline.syncCount;
    const { bounds, counts } = counters.commitSeconds.snapshot();
    const { user, system } = process.cpuUsage();
    return {
      timeMs: this.timeMs,
      startedMs: this.#startedUnixMs,
      uptimeMs: Math.round(sample.at - this.#startedAt),
      cpuMs: Math.round((user + system) / 1000),
      memoryBytes: memoryUsage().rss,
      memoryBudgetBytes: this.#deps.memoryBudgetBytes,
      memoryLimitBytes: this.memoryLimitBytes,
      writes: counters.proposedCommands,
      reads: counters.readKeys + counters.scans,
      // A histogram of the write latency, from proposal to response.
      writeSeconds: { bounds, counts },
      // The mean fsync latency.
      syncMs: Math.round((syncMicros - baseline.syncMicros) / Math.max(1, syncs)) / 1000,
      syncs,
      // How long the current fsync has been running, or zero if there is none.
      syncPendingMs: Math.round(cluster.progress.syncPendingMicros / 1000),
      // Each election in the meta group raises its term.
      elections: sample.term - oldestSample.term,
      receiving: cluster.isReceivingSnapshot,
      lags: this.#followerLags(),
      ...this.resourceUsage(),
    };
  }

  /** Returns the open file count and disk space from the last poll, and starts a new poll if one is due. */
  resourceUsage(): Pick<Vitals, 'files' | 'disk'> {
    if (this.#deps.clock.now() >= this.#nextPollAt) void this.#pollResourceUsage();
    // A poll needs a file descriptor itself, so it cannot report that none is left.
    const max = this.#filesMax;
    if (Number.isFinite(max) && isOutOfDescriptors()) return { ...this.#resourceUsage, files: { open: max, max } };
    return this.#resourceUsage;
  }

  /**
   * Stores `sample`, at most once per `SAMPLE_INTERVAL_MS`. Returns the oldest stored sample within the recent window.
   */
  #recordSample(sample: CounterSample): CounterSample {
    this.#samples = this.#samples.filter(({ at }) => sample.at - at <= RECENT_WINDOW_MS);
    if (this.#samples.every(({ at }) => sample.at - at >= SAMPLE_INTERVAL_MS)) this.#samples.push(sample);
    return this.#samples[0] ?? sample;
  }

  #followerLags(): FollowerLag[] {
    const lags: FollowerLag[] = [];
    for (const replica of this.#deps.cluster.replicas) {
      for (const { id, match, state } of replica.followerProgress()) {
        const needsSnapshot = state === 'snapshot';
        // A match index of zero means that the follower has not responded yet, so its lag is unknown.
        if (needsSnapshot || (match > 0 && match < replica.commitIndex))
          lags.push({
            shard: replica.groupId,
            node: nodeOf(id),
            entries: replica.commitIndex - match,
            snapshot: needsSnapshot,
          });
      }
    }
    return lags
      .sort((a, b) => Number(b.snapshot) - Number(a.snapshot) || b.entries - a.entries)
      .slice(0, LAGGING_FOLLOWERS_LISTED_MAX);
  }

  /**
   * Refreshes the values in the background, so that a status request never waits for the disk. Only one poll runs at a
   * time, so a hung disk blocks only one thread.
   */
  async #pollResourceUsage(): Promise<void> {
    this.#nextPollAt = Number.POSITIVE_INFINITY;
    const ignoreError = (): undefined => undefined;
    const [files, disk] = await Promise.all([
      openFiles().catch(ignoreError),
      diskSpaceOf(this.#deps.dir).catch(ignoreError),
    ]);
    this.#resourceUsage = { files, disk };
    this.#filesMax = files?.max ?? this.#filesMax;
    this.#nextPollAt = this.#deps.clock.now() + RESOURCE_POLL_MS;
  }
}

async function openFiles(): Promise<Vitals['files']> {
  const max = openFilesLimit();
  return Number.isFinite(max) ? { open: (await readdir('/proc/self/fd')).length, max } : undefined;
}

async function diskSpaceOf(dir: string): Promise<Vitals['disk']> {
  const { bavail, blocks, bsize } = await statfs(dir);
  return { freeBytes: bavail * bsize, bytes: blocks * bsize };
}
