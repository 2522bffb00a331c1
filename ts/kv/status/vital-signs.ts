// Measures the health data that `eraft doctor` and the web console evaluate. There is no timer: measurements are taken
// only when a status is requested.
import { readdir, readFile, statfs } from 'node:fs/promises';
import { nodeOf } from '../../proto/replica-ids.js';
import type { FollowerLag, Vitals } from '../../proto/vitals.js';
import type { Storage } from '../../storage/index.js';
import type { KvContext } from '../context.js';

const MARK_EVERY_MS = 60_000;
/** The window over which fsync latency and elections are reported. */
const RECENT_MS = 5 * MARK_EVERY_MS;
const RECENT_SYNCS_MIN = 10;
const LOOK_EVERY_MS = 4_000;
const LAGS_MAX = 64;

interface Mark {
  readonly at: number;
  readonly term: number;
  readonly syncCount: number;
  readonly syncMicros: number;
}

interface Measured extends Pick<KvContext, 'host' | 'clock' | 'counters'> {
  readonly storage: Storage;
  readonly dir: string;
}

export class VitalSigns {
  readonly #o: Measured;
  readonly #startedAt: number;
  readonly #startedMs = Date.now();
  #marks: Mark[] = [];
  #machine: Pick<Vitals, 'files' | 'disk'> = {};
  #nextLookAt = 0;

  constructor(measured: Measured) {
    this.#o = measured;
    this.#startedAt = measured.clock.now();
  }

  get timeMs(): number {
    return Date.now();
  }

  /** Returns the current measurements. The storage engine must be open. */
  read(): Vitals {
    const { host, clock, counters, storage } = this.#o;
    const { syncCount, syncMicros } = storage.stats();
    const now = { at: clock.now(), term: host.group.raft.term, syncCount, syncMicros };
    const before = this.#mark(now);
    const since = syncCount - before.syncCount >= RECENT_SYNCS_MIN ? before : { syncCount: 0, syncMicros: 0 };
    const syncs = syncCount - since.syncCount;
    const { bounds, counts } = counters.commitSeconds.snapshot();
    return {
      timeMs: this.timeMs,
      startedMs: this.#startedMs,
      uptimeMs: Math.round(now.at - this.#startedAt),
      writes: counters.proposedCommands,
      reads: counters.readKeys + counters.scans,
      writeSeconds: { bounds, counts },
      syncMs: Math.round((syncMicros - since.syncMicros) / Math.max(1, syncs)) / 1000,
      syncs,
      syncPendingMs: Math.round(host.progress.syncPendingMicros / 1000),
      elections: now.term - before.term,
      receiving: host.problem === '' && host.statusNote !== '',
      lags: this.#lags(),
      ...this.machine(),
    };
  }

  /** Returns the open file count and disk space from the last poll, and starts a new poll if one is due. */
  machine(): Pick<Vitals, 'files' | 'disk'> {
    if (this.#o.clock.now() >= this.#nextLookAt) void this.#lookAtMachine();
    return this.#machine;
  }

  /** Records `now` if a sample is due. Returns the oldest sample within the recent window. */
  #mark(now: Mark): Mark {
    this.#marks = this.#marks.filter(({ at }) => now.at - at <= RECENT_MS);
    if (this.#marks.every(({ at }) => now.at - at >= MARK_EVERY_MS)) this.#marks.push(now);
    return this.#marks[0] ?? now;
  }

  #lags(): FollowerLag[] {
    const lags: FollowerLag[] = [];
    for (const { id: shard, raft } of this.#o.host.groups) {
      for (const { id, match, state } of raft.progress()) {
        const snapshot = state === 'snapshot';
        // A match index of zero means that the follower has not responded yet, so its lag is unknown.
        if (snapshot || (match > 0 && match < raft.commit))
          lags.push({ shard, node: nodeOf(id), entries: raft.commit - match, snapshot });
      }
    }
    return lags.sort((a, b) => Number(b.snapshot) - Number(a.snapshot) || b.entries - a.entries).slice(0, LAGS_MAX);
  }

  /**
   * Refreshes the values in the background, so that a status request never waits for the disk. Only one poll runs at a
   * time, so a hung disk blocks only one thread.
   */
  async #lookAtMachine(): Promise<void> {
    this.#nextLookAt = Number.POSITIVE_INFINITY;
    const unknown = (): undefined => undefined;
    const [files, disk] = await Promise.all([openFiles().catch(unknown), spaceOf(this.#o.dir).catch(unknown)]);
    this.#machine = { files, disk };
    this.#nextLookAt = this.#o.clock.now() + LOOK_EVERY_MS;
  }
}

async function openFiles(): Promise<Vitals['files']> {
  const [, limit] = /^Max open files\s+(\d+)/m.exec(await readFile('/proc/self/limits', 'latin1')) ?? [];
  return limit === undefined ? undefined : { open: (await readdir('/proc/self/fd')).length, max: Number(limit) };
}

async function spaceOf(dir: string): Promise<Vitals['disk']> {
  const { bavail, blocks, bsize } = await statfs(dir);
  return { freeBytes: bavail * bsize, bytes: blocks * bsize };
}
