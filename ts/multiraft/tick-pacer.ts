// An idle node spends its CPU time on waking up, not on the work that it then does. Its shards are quiescent, but the
// meta group must keep ticking to detect failures. So an idle node sleeps through several ticks, and gives them to the
// meta replica together. The leader thereby sends one heartbeat per sleep. A follower ticks when that heartbeat
// arrives, so that it wakes up only once for both.

import type { Clock } from '../base/clock.js';
import { invariant } from '../base/invariant.js';
import { type RaftTimeouts, TICKS_PER_HEARTBEAT } from './options.js';
import type { Replica } from './replica.js';
import { Ticker } from './ticker.js';

/** How long the meta group's log and leader must be unchanged before the node counts as idle. */
const IDLE_AFTER_MS = 2_000;
/** The longest sleep of a leader. Tasks that visit a few shards per tick slow down in proportion. */
const SLEEP_MS_MAX = 250;
/**
 * Half of the shortest election timeout that a peer with the same heartbeat interval can have. options.ts requires five
 * heartbeat intervals, which are ten ticks.
 */
const SLEEP_TICKS_MAX = 5;

export interface Tick {
  readonly now: number;
  /** True if the process has just resumed from a pause. */
  readonly afterPause: boolean;
  /** The ticks that the meta replica has slept through, in addition to this one. */
  readonly skippedTicks: number;
  /** How much later than usual the next tick may come. */
  readonly nextDelayMs: number;
}

interface TickPacerOptions {
  readonly clock: Clock;
  readonly times: RaftTimeouts;
  readonly metaReplica: Pick<
    Replica,
    | 'role'
    | 'term'
    | 'leader'
    | 'transferee'
    | 'lastIndex'
    | 'appliedIndex'
    | 'canQuiesce'
    | 'awaitsStorage'
    | 'isDiskUnhealthy'
  >;
  /** Returns whether anything other than the meta replica needs every tick. */
  readonly needsTicks: () => boolean;
  readonly tick: (tick: Tick) => void;
}

// SAFETY: an idle node sleeps through ticks.
// Claim:   sleeping does not change how long a follower waits after its leader's last message before it campaigns.
// Why:     the skipped ticks are counted afterwards, but only those since the leader's last message. A sleep lasts
//          about a quarter of the election timeout, and a follower starts one only if its leader has been silent for
//          less than that. So no election timeout expires during a sleep, and a check-quorum window spans several
//          heartbeats. Ticks that a process pause has delayed are still not replayed (safety rule 8).
// Assumes: read leases use clocks instead of ticks, so ticks affect only timing.
// Tested:  test/unit/multiraft/tick-pacer.test.ts
/** Runs the node's ticks, and decides how long the node sleeps between them. */
export class TickPacer {
  readonly #options: TickPacerOptions;
  readonly #ticker: Ticker;
  readonly #tickMs: number;
  /** The length of an idle leader's sleep. */
  readonly #sleepTicks: number;
  /** The meta replica's state at the last tick, and since when it has had that state. */
  #observed = { term: 0, leader: 0, lastIndex: 0, since: 0 };
  #leaderSeenAt = Number.NEGATIVE_INFINITY;
  /** Undefined while the node runs every tick. */
  #sleepingSince: number | undefined;

  constructor(options: TickPacerOptions) {
    const { heartbeatIntervalMs, electionTimeoutMs } = options.times;
    this.#options = options;
    this.#tickMs = heartbeatIntervalMs / TICKS_PER_HEARTBEAT;
    const sleepMs = Math.min(electionTimeoutMs / 4, SLEEP_MS_MAX);
    this.#sleepTicks = Math.min(Math.floor(sleepMs / this.#tickMs), SLEEP_TICKS_MAX);
    const pauseThresholdMs = 2 * heartbeatIntervalMs;
    this.#ticker = new Ticker(options.clock, this.#tickMs, pauseThresholdMs, this.#onTick);
  }

  start(): void {
    this.#ticker.start();
  }

  stop(): void {
    this.#ticker.stop();
  }

  /** Returns to regular ticks if the node is no longer idle. */
  afterTurn(): void {
    if (this.#sleepingSince === undefined || this.#isIdle) return;
    this.#sleepingSince = undefined;
    this.#ticker.wake();
  }

  /** Called after the meta replica has processed a message from its leader. Ends a sleep that is nearly over. */
  onLeaderMessage(): void {
    const now = this.#options.clock.now();
    this.#leaderSeenAt = now;
    if (this.#sleepingSince === undefined) return;
    if (now - this.#sleepingSince >= (this.#sleepTicks - 1) * this.#tickMs) this.#ticker.tickEarly();
  }

  readonly #onTick = (now: number, afterPause: boolean, elapsedTicks: number): void => {
    const { metaReplica, tick } = this.#options;
    const skippedTicks = elapsedTicks === 1 ? 0 : this.#countSkippedTicks(now, elapsedTicks);
    if (afterPause || !this.#isUnchanged) {
      const { term, leader, lastIndex } = metaReplica;
      this.#observed = { term, leader, lastIndex, since: now };
    }
    const ticks = this.#ticksToSleep(now);
    invariant(
      ticks === 1 || ticks * this.#tickMs < this.#options.times.electionTimeoutMs,
      'a sleep must be shorter than the election timeout: ticks',
      ticks,
    );
    this.#sleepingSince = ticks > 1 ? now : undefined;
    if (ticks > 1) this.#ticker.sleep(ticks);
    tick({ now, afterPause, skippedTicks, nextDelayMs: (ticks - 1) * this.#tickMs });
  };

  /** Ticks do not count towards a Raft timer that was started after them. */
  #countSkippedTicks(now: number, elapsedTicks: number): number {
    const { role, transferee } = this.#options.metaReplica;
    if (!this.#hasSameLeader || transferee !== 0) return 0;
    const silentTicks = role === 'leader' ? elapsedTicks : Math.ceil((now - this.#leaderSeenAt) / this.#tickMs);
    return Math.max(0, Math.min(elapsedTicks, silentTicks) - 1);
  }

  #ticksToSleep(now: number): number {
    if (this.#sleepTicks < TICKS_PER_HEARTBEAT || now - this.#observed.since < IDLE_AFTER_MS || !this.#isIdle) return 1;
    if (this.#options.metaReplica.role === 'leader') return this.#sleepTicks;
    const isHeartbeatOverdue = now - this.#leaderSeenAt >= this.#sleepTicks * this.#tickMs;
    // The extra tick lets the next heartbeat arrive before the timer fires.
    return isHeartbeatOverdue ? 1 : this.#sleepTicks + 1;
  }

  get #hasSameLeader(): boolean {
    const { term, leader } = this.#options.metaReplica;
    return term === this.#observed.term && leader === this.#observed.leader;
  }

  get #isUnchanged(): boolean {
    return this.#hasSameLeader && this.#options.metaReplica.lastIndex === this.#observed.lastIndex;
  }

  get #isIdle(): boolean {
    const { metaReplica: meta, needsTicks } = this.#options;
    if (!this.#isUnchanged || needsTicks()) return false;
    if (meta.role === 'leader') return meta.canQuiesce;
    return meta.leader !== 0 && meta.appliedIndex === meta.lastIndex && !meta.awaitsStorage && !meta.isDiskUnhealthy;
  }
}
