import type { Clock } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import type { Health } from '../raft/messages.js';
import type { Group } from './group.js';

/** How long a replica keeps a lower election priority after its disk was full or stalled. */
const DOUBT_MS = 600_000;

export interface DiskHealthOptions {
  readonly clock: Clock;
  readonly diskNews: DiskNews;
  readonly times: { readonly electionTimeoutMs: number };
}

const TOLD: Readonly<Record<'full' | 'stalled', string>> = {
  full: 'the disk is full; leadership moves to a node with free space, if there is one',
  stalled: 'the disk is not responding; this node cannot lead until it recovers',
};

/**
 * Returns whether the disk is full or stalled. A group does not quiesce in these states, because recovery is detected
 * only by ticks and reported to the leader only in heartbeat responses.
 */
export function isUnfit(health: Health): health is 'full' | 'stalled' {
  return health === 'full' || health === 'stalled';
}

/** Logs each change of disk health once per node, however many replicas detect it. */
export class DiskNews {
  readonly #replica: number;
  readonly #logger: Logger;
  readonly #unfit = new Map<number, 'full' | 'stalled'>();

  constructor(replica: number, logger: Logger) {
    this.#replica = replica;
    this.#logger = logger;
  }

  onUnfit(group: number, health: 'full' | 'stalled', pendingMs: number): void {
    const isKnown = [...this.#unfit.values()].includes(health);
    this.#unfit.set(group, health);
    if (!isKnown) this.#logger.warn(TOLD[health], { replica: this.#replica, health, pendingMs });
  }

  onFit(group: number): void {
    const wasLast = this.#unfit.delete(group) && this.#unfit.size === 0;
    if (wasLast) this.#logger.info('the disk has recovered', { replica: this.#replica, health: 'well' });
  }

  onGone(group: number): void {
    this.#unfit.delete(group);
  }
}

/** Reports disk health to a replica's Raft core, so that a leader with a bad disk does not block its group. */
export class DiskHealth<W> {
  readonly #group: Group<W>;
  readonly #options: DiskHealthOptions;
  #health: Health = 'well';
  #unfitAt = Number.NEGATIVE_INFINITY;

  constructor(group: Group<W>, options: DiskHealthOptions) {
    this.#group = group;
    this.#options = options;
  }

  get isUnfit(): boolean {
    return isUnfit(this.#health);
  }

  /** Called in each turn, because a full disk affects the very next write. */
  onProgress(diskFull: boolean): void {
    if (diskFull && !this.isUnfit) this.judge(this.#options.clock.now(), true);
  }

  /**
   * Recomputes the disk health. Called on each tick.
   * @param diskFull - True if the storage accepts no new entries.
   */
  judge(now: number, diskFull: boolean): void {
    const health = this.#now(now, diskFull);
    if (isUnfit(health)) this.#unfitAt = now;
    if (health === this.#health) return;
    const { diskNews } = this.#options;
    const { id, unconfirmed } = this.#group;
    if (isUnfit(health)) diskNews.onUnfit(id, health, Math.round(unconfirmed.pendingMs(now)));
    else diskNews.onFit(id);
    this.#health = health;
    this.#group.node.setHealth(health);
  }

  /**
   * The disk counts as stalled if a write has been pending for longer than an election timeout. On a full disk, writes
   * are expected to wait, so it counts as stalled only if a committed entry is not durable here and thus cannot be
   * applied. Otherwise this replica can still serve reads, and may be the last one that can.
   */
  #now(now: number, diskFull: boolean): Health {
    const { node } = this.#group;
    const waits = this.#group.unconfirmed.pendingMs(now) > this.#options.times.electionTimeoutMs;
    if (waits && (!diskFull || node.durableIndex < node.commit)) return 'stalled';
    if (diskFull) return 'full';
    return now - this.#unfitAt < DOUBT_MS ? 'doubtful' : 'well';
  }
}
