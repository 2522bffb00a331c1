import type { RaftConfig } from './config.js';
import type { Followers } from './followers.js';
import type { ReplicaId } from './messages.js';
import type { Progress } from './progress.js';
import type { RaftLog } from './raft-log.js';

/** Appends that a follower may lack and still count as one that keeps up. */
const KEEPS_UP_APPENDS = 4;

/** What is sent at once to a follower far behind. */
export function pacedBytesOf(appendBytesMax: number): number {
  return Math.ceil(appendBytesMax / 8);
}

/**
 * How fast a follower that lacks much is sent it. Its disk, its processor and the network are those that serve clients, so
 * it gains on the end of the log by so many bytes per tick, however long that end grows meanwhile; and it is sent them in
 * small appends, the next when the last is acknowledged, so that nothing waits behind a large one.
 *
 * One bucket for each follower, that leaks with every tick. It may be overfull by one append.
 */
export class Pace {
  readonly #config: RaftConfig;
  readonly #log: RaftLog;
  readonly #followers: Followers;
  #grown = 0; // the log, since the last tick
  #grownBefore = 0; // in the tick before that

  constructor(config: RaftConfig, log: RaftLog, followers: Followers) {
    this.#config = config;
    this.#log = log;
    this.#followers = followers;
  }

  grew(bytes: number): void {
    this.#grown += bytes;
  }

  /** A tick has passed. True: somebody may be sent what was held back for the last one's sake. */
  tick(): boolean {
    this.#grownBefore = this.#grown;
    this.#grown = 0;
    let any = false;
    for (const follower of this.#followers) {
      if (follower.pacedBytes === 0) continue;
      follower.pacedBytes = Math.max(0, follower.pacedBytes - this.#leakOf(follower));
      any = true;
    }
    return any;
  }

  /** How many bytes the next append to this follower may carry; 0: it has to wait. */
  admits(follower: Progress): number {
    const { appendBytesMax } = this.#config;
    if (!this.#isPaced(follower)) return appendBytesMax;
    const { nudged, inflights, pacedBytes } = follower;
    // One that finds out whether others got lost may leave.
    const mayLeave = nudged || (inflights.count === 0 && pacedBytes < this.#leakOf(follower));
    return mayLeave ? pacedBytesOf(appendBytesMax) : 0;
  }

  /** An append of so many bytes behind `index` leaves. */
  sent(follower: Progress, index: number, bytes: number): void {
    if (this.lacksMuch(follower, index)) follower.pacedBytes += bytes;
  }

  /** Does somebody whose log ends there lack much, rather than what is on its way? */
  isFarBehind(index: number): boolean {
    const lagMax = KEEPS_UP_APPENDS * this.#config.appendBytesMax;
    return index < this.#log.compacted || this.#log.bytesBetween(index, this.#log.last) > lagMax;
  }

  #groupsOf({ id }: Progress): number {
    return this.#config.catchUpGroups?.(id) ?? 1;
  }

  #leakOf(follower: Progress): number {
    return Math.ceil(this.#config.catchUpBytesPerTick / this.#groupsOf(follower)) + this.#grownBefore;
  }

  /** A little of many groups is much, too. Only what is committed counts for that: who keeps up has been sent all of it. */
  lacksMuch(follower: Progress, index: number): boolean {
    if (this.isFarBehind(index)) return true;
    if (index >= this.#log.commit) return false;
    const { appendBytesMax } = this.#config;
    const share = (KEEPS_UP_APPENDS * appendBytesMax) / this.#groupsOf(follower);
    return this.#log.bytesBetween(index, this.#log.commit) > Math.max(share, pacedBytesOf(appendBytesMax));
  }

  /**
   * Is the follower sent what it lacks at a pace, a little at a time? When it is far behind; never when its acknowledgements
   * are waited for: without it, a majority is heard of and keeps up.
   */
  #isPaced(follower: Progress): boolean {
    if (!this.lacksMuch(follower, follower.next - 1)) return false;
    const keepsUp = (voter: ReplicaId): boolean => {
      const other = this.#followers.get(voter);
      if (other === undefined) return voter === this.#config.id;
      return other !== follower && other.reachable && !this.lacksMuch(other, other.match);
    };
    return this.#log.confs.current.verdict(keepsUp) === 'won';
  }
}
