import type { Timer } from '../base/clock.js';
import type { Group } from '../host/group.js';
import { COMMAND, loneCommandFrame } from '../proto/command-batch.js';
import { FRAME, frameOf } from '../proto/frame.js';
import type { KvContext } from './context.js';
import type { Pending } from './pending.js';

/** While any key has a time to live, the log tells the time so often: no more than that is lost with a leader. */
const TIME_EVERY_MS = 10_000;
/** From the end of one round to the next; and after one that has failed, as with a full disk. */
const PAUSE_MS = 10;
const AFTER_FAILURE_MS = 1_000;
/** Reads wait no longer for the time to be written. */
const HOLD_MS_MAX = 100;

const NEVER = Number.POSITIVE_INFINITY;

/** A write that changes nothing, and whose record tells the time. */
export function timeFrame(group: number): Uint8Array {
  return loneCommandFrame(group, COMMAND.expire, '');
}

/**
 * What the leader of a group does for keys with a time to live. They expire by log time, so that has to go on while nobody writes.
 *
 * When a key falls due, a round begins: the time is written, which ends all such keys at once. Then they are looked for on a read thread
 * and deleted, some hundred in a record and one record at a time. After each it rests as long as that took, so that others get their turn.
 */
export class Expiry {
  readonly #context: KvContext;
  readonly #group: Group<Pending>;
  /** Log times: of the first key to expire, for which the timer is set, and up to which the round under way deletes. */
  #dueAt = NEVER;
  #timerAt = NEVER;
  #roundAt: number | null = null;
  #timer: Timer | null = null;
  /** Applied indexes: as of `#dueAt`, and at which the round goes on. */
  #seen = 0;
  #awaited = NEVER;
  /** On the host's clock. */
  #pauseUntil = Number.NEGATIVE_INFINITY;
  #holdUntil = Number.NEGATIVE_INFINITY;
  #proposedAt = 0;

  constructor(context: KvContext, group: Group<Pending>) {
    this.#context = context;
    this.#group = group;
  }

  /** In each turn of the group. */
  onApplied(): void {
    const { applier, id, isCurrent } = this.#group;
    const { applied, target } = applier;
    if (applied >= this.#awaited) this.#rest();
    if (!isCurrent || this.#roundAt !== null || (applied === this.#seen && applied === target)) return;
    this.#seen = applied;
    this.#dueAt = this.#context.machine.dueAt(id);
    if (this.#dueAt !== NEVER) this.#plan();
  }

  /** Should linearizable reads wait a moment, lest they see a key whose time has just come? The group is woken when that is over. */
  holdsReads(): boolean {
    if (this.#dueAt === NEVER) return false;
    if (this.#roundAt === null && this.#dueAt <= this.#group.logTime.now) this.#plan();
    const now = this.#context.clock.now();
    if (this.#group.isOnHold && this.#dueAt <= this.#group.logTime.now) this.#holdUntil = now + HOLD_MS_MAX; // by a cut, which ends
    return now < this.#holdUntil;
  }

  /** Would time be lost if this leader went now? */
  get isCounting(): boolean {
    return this.#dueAt !== NEVER && this.#group.isCurrent;
  }

  /** Writes the time: the next leader counts on from the last record. */
  keepTime(): void {
    if (this.isCounting) this.#context.ask(timeFrame(this.#group.id), { alive: true, reply: () => undefined });
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timerAt = NEVER;
  }

  /** Begins a round, or sets the timer for it. */
  #plan(): void {
    const { isCurrent, isStopped, logTime } = this.#group;
    if (!isCurrent || isStopped || this.#dueAt === NEVER) return;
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
      if (kind === FRAME.written) this.#awaited = group.applier.target;
      else this.#end(AFTER_FAILURE_MS);
      group.demandApply();
      group.wake();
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
    const tag = host.tags.take((status, bytes, start, end) => {
      if (status !== 0) this.#end(AFTER_FAILURE_MS);
      else if (this.#isDone()) this.#end(PAUSE_MS);
      else if (end === start) this.#writeTime();
      else this.#write(frameOf(FRAME.write, id, 0, 0, bytes.subarray(start, end)));
    });
    machine.expired(id, tag);
  }

  #isDone(): boolean {
    const { isCurrent, isStopped, id } = this.#group;
    if (!isCurrent || isStopped) return true;
    this.#dueAt = this.#context.machine.dueAt(id);
    return this.#dueAt > (this.#roundAt ?? 0);
  }

  #end(pauseMs: number): void {
    this.#roundAt = null;
    this.#pauseUntil = this.#context.clock.now() + pauseMs;
    this.#plan();
  }
}
