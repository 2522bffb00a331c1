import type { Timer } from '../base/clock.js';
import type { RaftDriver } from '../host/group.js';
import { COMMAND, encodeSingleCommand } from '../proto/command-batch.js';
import { FRAME, encodeFrame } from '../proto/frame.js';
import type { KvContext } from './context.js';
import type { Pending } from './pending.js';

/**
 * While any key has a TTL, log time is written at least this often. This bounds the time that is lost when a leader
 * fails.
 */
const TIME_EVERY_MS = 10_000;
/** The delay between two expiry passes. */
const PAUSE_MS = 10;
/** The delay after a pass that failed, for example because the disk is full. */
const AFTER_FAILURE_MS = 1_000;
/** The longest time that reads wait for log time to be written. */
const HOLD_MS_MAX = 100;

const NEVER = Number.POSITIVE_INFINITY;

/** Returns a write that changes no key. Its log entry only advances log time. */
export function timeFrame(group: number): Uint8Array {
  return encodeSingleCommand(group, COMMAND.expire, '');
}

/**
 * Expires keys with a TTL, on a group's leader. Keys expire by log time, so the leader must advance it even when there
 * are no writes.
 *
 * An expiry pass starts when a key is due. It first writes log time, which makes all due keys invisible at once. It
 * then finds those keys on a read thread and deletes them, a few hundred per entry and one entry at a time. After each
 * entry it pauses briefly, so that other work can run.
 */
export class Expiry {
  readonly #context: KvContext;
  readonly #group: RaftDriver<Pending>;
  /** The log time at which the next key expires. */
  #dueAt = NEVER;
  /** The log time for which the timer is set. */
  #timerAt = NEVER;
  /** The log time up to which the current pass deletes keys. Null if no pass is running. */
  #roundAt: number | null = null;
  #timer: Timer | null = null;
  /** The applied index at which `#nextExpiryAt` was read. */
  #seen = 0;
  /** The applied index at which the current pass continues. */
  #awaited = NEVER;
  /** This and the following times are on the node's clock, not in log time. */
  #pauseUntil = Number.NEGATIVE_INFINITY;
  #holdUntil = Number.NEGATIVE_INFINITY;
  #proposedAt = 0;

  constructor(context: KvContext, group: RaftDriver<Pending>) {
    this.#context = context;
    this.#group = group;
  }

  /** Called in each turn of the replica. */
  onApplied(): void {
    const { applier, id, isEstablishedLeader } = this.#group;
    const { applied, target } = applier;
    if (applied >= this.#awaited) this.#rest();
    if (!isEstablishedLeader || this.#roundAt !== null || (applied === this.#seen && applied === target)) return;
    this.#seen = applied;
    this.#dueAt = this.#context.machine.nextExpiry(id);
    if (this.#dueAt !== NEVER) this.#plan();
  }

  /**
   * Returns whether linearizable reads must wait briefly, so that they do not see a key that has just become due. The
   * replica is woken when the wait ends.
   */
  holdsReads(): boolean {
    if (this.#dueAt === NEVER) return false;
    if (this.#roundAt === null && this.#dueAt <= this.#group.logTime.now) this.#plan();
    const now = this.#context.clock.now();
    // a write barrier delays the log time write, but only briefly
    if (this.#group.isProposingPaused && this.#dueAt <= this.#group.logTime.now) this.#holdUntil = now + HOLD_MS_MAX;
    return now < this.#holdUntil;
  }

  /** True if this replica leads and has keys with a TTL, so that a leader change would lose elapsed time. */
  get isCounting(): boolean {
    return this.#dueAt !== NEVER && this.#group.isEstablishedLeader;
  }

  /** Writes log time, because the next leader continues from the time in the last entry. */
  keepTime(): void {
    if (this.isCounting) this.#context.ask(timeFrame(this.#group.id), { alive: true, reply: () => undefined });
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timerAt = NEVER;
  }

  /** Starts a pass if one is due, and otherwise sets the timer for it. */
  #plan(): void {
    const { isEstablishedLeader, isStopped, logTime } = this.#group;
    if (!isEstablishedLeader || isStopped || this.#dueAt === NEVER) return;
    const { clock } = this.#context;
    const at = Math.min(this.#dueAt, logTime.last + TIME_EVERY_MS);
    const ms = Math.max(at - logTime.now, this.#pauseUntil - clock.now());
    if (ms > 0 && this.#timerAt <= at) return;
    this.stop();
    if (ms <= 0) {
      this.#begin(logTime.now);
      return;
    }
    this.#timerAt = at;
    this.#timer = clock.after(Math.ceil(ms), () => {
      this.#timerAt = NEVER;
      this.#plan();
    });
  }

  #begin(time: number): void {
    this.#roundAt = time;
    if (this.#dueAt <= time) this.#holdUntil = this.#context.clock.now() + HOLD_MS_MAX;
    this.#writeTime();
  }

  #writeTime(): void {
    this.#write(timeFrame(this.#group.id));
  }

  #write(frame: Uint8Array): void {
    const group = this.#group;
    const reply = ([kind]: Uint8Array): void => {
      if (kind === FRAME.leader || group.isStopped) return;
      this.#holdUntil = Number.NEGATIVE_INFINITY;
      if (kind === FRAME.writeReply) this.#awaited = group.applier.target;
      else this.#end(AFTER_FAILURE_MS);
      group.applyNow();
      group.schedule();
    };
    this.#proposedAt = this.#context.clock.now();
    this.#context.ask(frame, { alive: true, reply });
  }

  #rest(): void {
    const { clock } = this.#context;
    this.#awaited = NEVER;
    this.#timer = clock.after(Math.min(clock.now() - this.#proposedAt, PAUSE_MS), () => this.#search());
  }

  #search(): void {
    if (this.#isDone()) {
      this.#end(PAUSE_MS);
      return;
    }
    const { machine, host } = this.#context;
    const { id } = this.#group;
    const tag = host.tags.register((status, bytes, start, end) => {
      if (status !== 0) this.#end(AFTER_FAILURE_MS);
      else if (this.#isDone()) this.#end(PAUSE_MS);
      else if (end === start) this.#writeTime();
      else this.#write(encodeFrame(FRAME.write, id, 0, 0, bytes.subarray(start, end)));
    });
    machine.findExpired(id, tag);
  }

  #isDone(): boolean {
    const { isEstablishedLeader, isStopped, id } = this.#group;
    if (!isEstablishedLeader || isStopped) return true;
    this.#dueAt = this.#context.machine.nextExpiry(id);
    return this.#dueAt > (this.#roundAt ?? 0);
  }

  #end(pauseMs: number): void {
    this.#roundAt = null;
    this.#pauseUntil = this.#context.clock.now() + pauseMs;
    this.#plan();
  }
}
