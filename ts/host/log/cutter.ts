import type { Logger } from '../../base/logger.js';
import type { StorageProgress, Storage } from '../../storage/index.js';
import type { Group } from '../group.js';
import type { ReplicaLimits } from '../options.js';
import { cutTo, isLong, type LogKept, type LogTotal } from './keeping.js';

const FLUSH_EVERY_MS = 1_000;
/** Checking on every tick would cost too much on a node with a thousand active groups. */
const LOOK_EVERY_MS = 250;

type Disk = Pick<StorageProgress, 'logBytes' | 'diskFull' | 'flushCount'>;

export interface LogCutterOptions {
  readonly id: number;
  readonly storage: Storage;
  readonly logger: Logger;
  readonly limits: ReplicaLimits;
  readonly logTotal: LogTotal;
}

/** Compacts the log of one replica as far as the retention policy allows. */
export class LogCutter<W> {
  readonly #group: Group<W>;
  readonly #options: LogCutterOptions;
  readonly #kept: () => Pick<LogKept, 'keepsLogFrom' | 'logTimes'>;
  #requested = 0; // The applied index at which compaction was requested, or zero if no request is pending.
  /** This replica's contribution to `LogUsage`. */
  #bytes = 0;
  #entries = 0;
  #cut = 0; // the highest index that the storage was asked to compact
  #lookedAt = Number.NEGATIVE_INFINITY;
  #flushRuns = -1; // the store's flush count at the last check

  /** @param snapshotRetention - Returns how much log to keep for followers that are receiving a snapshot. */
  constructor(group: Group<W>, options: LogCutterOptions, kept: () => Pick<LogKept, 'keepsLogFrom' | 'logTimes'>) {
    this.#group = group;
    this.#options = options;
    this.#kept = kept;
    options.logTotal.groups += 1;
  }

  /** Requests compaction of all but the newest entries, as soon as the store has flushed the current applied index. */
  request(): void {
    this.#requested = this.#group.applier.applied;
  }

  /** Discards the prefix that `compactionIndex` allows, and asks the store to flush if that would allow more. */
  tidy(now: number, disk: Disk, rests: boolean): void {
    const { logBytes, diskFull } = disk;
    const { storage, limits, logTotal: total } = this.#options;
    const { id: group, node, applier } = this.#group;
    if (node.installing || (!diskFull && now - this.#lookedAt < LOOK_EVERY_MS)) return;
    if (rests && !this.#hasNews(disk)) return;
    this.#lookedAt = now;
    this.#flushRuns = disk.flushCount;
    const compacted = Math.min(storage.log.compactedIndex(group), applier.applied);
    if (compacted >= node.firstIndex) this.#compacted(compacted);
    this.#count(node.logBytes, node.lastIndex - node.firstIndex + 1);
    const flushed = storage.stateMachine.flushedIndex(group);
    const requested = this.#requested > 0;
    const { keepsLogFrom, logTimes } = this.#kept();
    const to = cutTo({ node, total, limits, flushed, keepsLogFrom, logTimes: diskFull ? 1 : logTimes, requested });
    // Each call wakes a thread, so a quiescent replica makes it only if the target has advanced.
    if (to >= node.firstIndex && (!rests || to > this.#cut)) storage.log.compact(group, to);
    this.#cut = Math.max(this.#cut, to);
    if (flushed >= this.#requested) this.#requested = 0;
    const long = isLong(Math.max(logBytes, total.bytes), total.entries, limits);
    if (!long && !requested) return;
    if (now - total.flushAskedAt < FLUSH_EVERY_MS || flushed >= applier.applied) return;
    total.flushAskedAt = now;
    storage.stateMachine.flush();
  }

  /** Removes this replica from the node's totals. */
  stop(): void {
    this.#count(0, 0);
    this.#options.logTotal.groups -= 1;
  }

  /** Returns whether a quiescent replica may have more to compact than at the last check. Does not call the storage. */
  #hasNews({ logBytes, diskFull, flushCount }: Disk): boolean {
    const { limits, logTotal: total } = this.#options;
    const isUnderWay = this.#requested > 0 || this.#cut >= this.#group.node.firstIndex;
    const isShortOfRoom = diskFull || isLong(Math.max(logBytes, total.bytes), total.entries, limits);
    return isUnderWay || isShortOfRoom || flushCount !== this.#flushRuns;
  }

  #count(bytes: number, entries: number): void {
    const { logTotal } = this.#options;
    logTotal.bytes += bytes - this.#bytes;
    logTotal.entries += entries - this.#entries;
    this.#bytes = bytes;
    this.#entries = entries;
  }

  #compacted(index: number): void {
    const { node } = this.#group;
    node.onCompacted(index);
    this.#options.logger.debug('compacted the log', { replica: this.#options.id, firstIndex: index + 1 });
  }
}
