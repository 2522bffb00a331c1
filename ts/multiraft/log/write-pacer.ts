import type { Clock, Timer } from '../../base/clock.js';
import { MiB } from '../../base/limits.js';
import type { Proposals } from './proposals.js';

/** The rate at the smallest backlog. It halves for each 1/8 of backlog, down to 1 MiB per second. */
const BYTES_PER_MS_MAX = (256 * MiB) / 1_000;
const HALVINGS = 8;
/** Unused time is credited up to this amount, so that coarse timers do not lower the rate. */
const BURST_MS = 50;
/** One write takes at most about this long at the current rate, so that a long queue drains in even steps. */
const STEP_MS = 200;

function bytesPerMs(backlog: number): number {
  return BYTES_PER_MS_MAX / 2 ** (HALVINGS * backlog);
}

/**
 * Returns the backlog by which a leader paces its writes: its own, or the worst in the fastest quorum if that is
 * larger. A minority with slow disks falls behind instead of slowing the group down.
 */
export function groupBacklog(own: number, voterBacklogs: readonly number[]): number {
  return Math.max(own, [...voterBacklogs].sort((a, b) => a - b)[voterBacklogs.length >> 1] ?? 0);
}

/**
 * Spaces writes evenly while RocksDB's compactions are behind. The rate falls continuously as the *backlog* (from 0 to
 * 1; see `StorageProgress.compactionBacklog`) grows, and so settles where compactions keep up. Without this, RocksDB
 * would alternate between full speed and stalls, during which linearizable reads wait too.
 */
export class WritePacer {
  /** The time at which the bytes written so far are paid for. */
  #readyAt = Number.NEGATIVE_INFINITY;

  allows(now: number): boolean {
    return now >= this.#readyAt;
  }

  delayMs(now: number): number {
    return Math.max(0, this.#readyAt - now);
  }

  /** Records a write, which delays the next one unless `backlog` is zero. */
  spend(bytes: number, backlog: number, now: number): void {
    this.#readyAt = backlog === 0 ? now : Math.max(this.#readyAt, now - BURST_MS) + bytes / bytesPerMs(backlog);
  }
}

/** The number of a node's groups whose commands are waiting for their pacers. They share the node's rate. */
export interface PacedGroups {
  count: number;
}

/** Paces the commands of one leader. */
export class ProposalPacer {
  readonly #pacer = new WritePacer();
  readonly #proposals: Proposals;
  readonly #clock: Clock;
  readonly #pacedGroups: PacedGroups;
  /** Requests a turn, in which `propose` is called again. */
  readonly #schedule: () => void;
  #timer: Timer | undefined;
  #backlog = 0;

  constructor(proposals: Proposals, clock: Clock, pacedGroups: PacedGroups, schedule: () => void) {
    this.#proposals = proposals;
    this.#clock = clock;
    this.#pacedGroups = pacedGroups;
    this.#schedule = schedule;
  }

  /** Zero ends the pacing at once. */
  setBacklog(backlog: number): void {
    this.#backlog = backlog;
    this.#proposals.stepBytes =
      backlog === 0 ? Number.POSITIVE_INFINITY : (STEP_MS * bytesPerMs(backlog)) / this.#sharers;
  }

  /** The number of groups that share the rate, including this one. */
  get #sharers(): number {
    return this.#pacedGroups.count + Number(this.#timer === undefined);
  }

  /** How long a command that is added now would wait. */
  get queueMs(): number {
    if (this.#backlog === 0) return 0;
    return this.#pacer.delayMs(this.#clock.now()) + (this.#proposals.bytes * this.#sharers) / bytesPerMs(this.#backlog);
  }

  /** Calls `drain` if the next commands may be proposed now, and schedules a turn for those that remain. */
  propose(drain: () => void): void {
    const proposals = this.#proposals;
    if (this.#backlog === 0) {
      drain();
      return;
    }
    const now = this.#clock.now();
    if (this.#pacer.allows(now)) {
      const queuedBytes = proposals.bytes;
      drain();
      this.#pacer.spend((queuedBytes - proposals.bytes) * this.#sharers, this.#backlog, now);
    }
    if (proposals.isEmpty || this.#timer !== undefined) return;
    this.#pacedGroups.count += 1;
    this.#timer = this.#clock.after(Math.ceil(Math.min(this.#pacer.delayMs(now), STEP_MS)), () => {
      this.stop();
      this.#schedule();
    });
  }

  stop(): void {
    if (this.#timer === undefined) return;
    this.#timer.cancel();
    this.#timer = undefined;
    this.#pacedGroups.count -= 1;
  }
}
