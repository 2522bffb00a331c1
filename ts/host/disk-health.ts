import type { Clock } from '../base/clock.js';
import type { Logger } from '../base/logger.js';
import type { Health } from '../raft/messages.js';
import type { Group } from './group.js';

/** After its disk was full or stalled, a replica lets others lead first for so long. */
const DOUBT_MS = 600_000;

export interface DiskHealthOptions {
  readonly clock: Clock;
  readonly diskNews: DiskNews;
  readonly times: { readonly electionTimeoutMs: number };
}

const TOLD: Readonly<Record<'full' | 'stalled', string>> = {
  full: 'the disk is full: another replica is to lead, if one has room',
  stalled: 'the disk does not answer: this replica cannot be the leader until it does',
};

/** Full or stalled. Only ticks find out that this is over, and only heartbeats tell the leader: so no group rests meanwhile. */
export function isUnfit(health: Health): health is 'full' | 'stalled' {
  return health === 'full' || health === 'stalled';
}

/** Logs what a disk does once for a node, however many of its groups notice it. */
export class DiskNews {
  readonly #replica: number;
  readonly #logger: Logger;
  /** By group. */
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
    if (wasLast) this.#logger.info('the disk works again', { replica: this.#replica, health: 'well' });
  }

  onGone(group: number): void {
    this.#unfit.delete(group);
  }
}

/** Tells the core of a group what its disk allows: whoever leads with a bad one holds everybody up. */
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

  /** Once per turn: a disk that fills up matters to the very next write. */
  onProgress(diskFull: boolean): void {
    if (diskFull && !this.isUnfit) this.judge(this.#options.clock.now(), true);
  }

  /** Once per tick. @param diskFull - the storage takes no new entries */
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
   * Stalled: a write has been waiting longer than an election takes. On a full disk that is so of whatever still waits for room,
   * and hurts only when something is committed that cannot be applied here: else this replica can answer reads, and may be the
   * last one that does.
   */
  #now(now: number, diskFull: boolean): Health {
    const { node } = this.#group;
    const waits = this.#group.unconfirmed.pendingMs(now) > this.#options.times.electionTimeoutMs;
    if (waits && (!diskFull || node.durableIndex < node.commit)) return 'stalled';
    if (diskFull) return 'full';
    return now - this.#unfitAt < DOUBT_MS ? 'doubtful' : 'well';
  }
}
