// Runs the steps of a cross-shard snapshot on the shards that this node leads. See cutter.ts for the order of the steps
// and the safety argument.
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { type PinnedShard, type SnapshotStep, toHex } from '../../proto/cut-frames.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import { CONSISTENCY, ReadKeyBuffer } from '../../proto/read-batch.js';
import { answerTo } from '../answer.js';
import type { KvContext } from '../context.js';
import type { Shard } from '../shard.js';

/**
 * A snapshot that is not validated this long after its first step is dropped, because its coordinator may have failed.
 */
export const HOLD_MS = 1_500;
/** Pinned read snapshots are dropped if their coordinator does not renew them for this long. */
export const KEPT_MS = 60_000;
/** The limit for all coordinators together. Each coordinator also applies its own `readSnapshotsMax`. */
const CUTS_MAX = 4_096;

/** A node counts as an active coordinator for this long after it last started a snapshot. */
const MAKER_MS = 3 * HOLD_MS;

const NO_KEYS = new ReadKeyBuffer().frame(CONSISTENCY.linearizable, 0, 0);

/** A shard, and the term in which this node leads it. */
interface Led {
  readonly shard: Shard;
  readonly term: number;
}

interface Part extends Led {
  readonly end: string;
  /** The last log index in the shard's read snapshot. Zero until it is pinned. */
  pinned: number;
}

interface Hold {
  readonly parts: readonly Part[];
  readonly until: number;
  readonly timer: Timer;
  /** Each callback resumes work that the barrier has paused. */
  readonly ends: (() => void)[];
}

/** A wait for a condition that becomes true as a shard applies its log. */
interface Wait {
  readonly led: Led;
  readonly until: number;
  readonly isOver: () => boolean;
  readonly resolve: () => void;
  readonly reject: (error: EraftError) => void;
}

export class Holds {
  readonly #context: KvContext;
  readonly #shards: ReadonlyMap<number, Shard>;
  /** The write barriers by snapshot id. A barrier lasts until its snapshot is validated. */
  readonly #holds = new Map<number, Hold>();
  /** The expiry time of each snapshot that has read snapshots pinned on this node. */
  readonly #kept = new Map<number, number>();
  readonly #waits = new Set<Wait>();
  /** The time at which each coordinator last started a snapshot on this node. */
  readonly #makers = new Map<number, number>();

  constructor(context: KvContext, shards: ReadonlyMap<number, Shard>) {
    this.#context = context;
    this.#shards = shards;
  }

  get isEmpty(): boolean {
    return this.#kept.size === 0;
  }

  has(id: number): boolean {
    return this.#kept.has(id);
  }

  /**
   * Checks, without blocking writes, that the shard could join a snapshot promptly. When it resolves, keys whose TTL
   * has passed have expired.
   */
  async look(group: number): Promise<PinnedShard> {
    const { clock, host } = this.#context;
    const led = this.#led(group);
    const { raft, applier } = led.shard.group;
    const { lastIndex } = raft;
    await this.#round(led);
    const until = clock.now() + HOLD_MS;
    await this.#wait(led, until, () => applier.applied >= lastIndex);
    // Wait for the current transaction locks to be resolved. A lock whose coordinator is unavailable would block the
    // drain step.
    for (let lent = this.#lentBy(group); lent.length > 0; ) {
      const { applied } = applier;
      await this.#wait(led, until, () => applier.applied > applied);
      if (clock.now() > until) throw spoilt(group, 'has transaction locks that are not being resolved');
      const still = new Set(this.#lentBy(group));
      lent = lent.filter((name) => still.has(name));
    }
    return { group, node: host.membership.id, ...this.#rangeOf(group) };
  }

  /**
   * Runs one step of the snapshot protocol.
   *
   * @param coordinator - The node that sent the step.
   * @returns The number of active coordinators that this node has seen.
   * @throws EraftError (rejects) if the snapshot is invalid.
   */
  async step(step: SnapshotStep, maker: number): Promise<number> {
    const { id } = step;
    if (step.type === 'drain') this.#makers.set(maker, this.#context.clock.now());
    if (step.type === 'drain') await this.#drain(id, step.shards);
    else if (step.type === 'pin') await this.#pin(id);
    else if (step.type === 'confirm') await this.#confirm(id);
    else if (step.type === 'drop') this.#drop(id);
    else if (this.has(id)) this.#keep(id);
    return this.#makers.size;
  }

  /** Stops granting transaction locks, and waits until the existing ones are resolved. Other writes continue. */
  async #drain(id: number, shards: readonly PinnedShard[]): Promise<void> {
    const { clock } = this.#context;
    if (this.#holds.has(id) || this.#holds.size + this.#kept.size >= CUTS_MAX)
      throw new EraftError('ERAFT_OVERLOADED', `too many snapshot scans and backups are open on this node (limit: ${CUTS_MAX}). Retry later`);
    const parts = shards.map(({ group, end }) => ({ ...this.#led(group), end, pinned: 0 }));
    const timer = clock.after(HOLD_MS, () => this.#drop(id));
    const hold: Hold = { parts, until: clock.now() + HOLD_MS, timer, ends: [] };
    this.#holds.set(id, hold);
    const drain = (part: Part): Promise<void> => {
      let isDrained = false;
      const pause = part.shard.loans.pause(() => {
        isDrained = true;
        this.#context.host.requestTurn();
      });
      hold.ends.push(() => pause.end());
      return this.#wait(part, hold.until, () => isDrained);
    };
    await Promise.all(parts.map(drain));
  }

  /**
   * Pauses all writes, and pins a read snapshot once the log is applied. This cannot block a transaction, because all
   * shards of the snapshot are drained.
   */
  async #pin(id: number): Promise<void> {
    const { parts, ends, until } = this.#holdOf(id);
    const pin = async (part: Part): Promise<void> => {
      const { group } = part.shard;
      ends.push(group.pauseProposing());
      await this.#wait(part, until, () => group.applier.applied >= group.raft.lastIndex);
      this.#holdOf(id);
      if (this.#rangeOf(group.id).end !== part.end) throw spoilt(group.id, 'has split');
      this.#keep(id);
      part.pinned = group.applier.applied;
      this.#context.machine.pinCrossShardSnapshot(id, group.id);
    };
    await Promise.all(parts.map(pin));
  }

  async #confirm(id: number): Promise<void> {
    const { parts } = this.#holdOf(id);
    const changed = parts.find(({ shard, pinned }) => shard.group.raft.lastIndex !== pinned);
    this.#letGo(id);
    if (changed !== undefined) throw spoilt(changed.shard.group.id, 'was written to while the cross-shard snapshot was being taken');
    await Promise.all(parts.map((part) => this.#round(part)));
  }

  #keep(id: number): void {
    this.#kept.set(id, this.#context.clock.now() + KEPT_MS);
  }

  #drop(id: number): void {
    this.#letGo(id);
    if (this.#kept.delete(id)) this.#context.machine.closeCrossShardSnapshot(id);
  }

  #letGo(id: number): void {
    const hold = this.#holds.get(id);
    if (hold === undefined) return;
    this.#holds.delete(id);
    hold.timer.cancel();
    for (const end of hold.ends) end();
  }

  /** Called in each turn to settle waits. Returns whether it requested an apply. */
  afterApply(): boolean {
    if (this.#waits.size === 0) return false;
    const now = this.#context.clock.now();
    let isAsked = false;
    for (const wait of this.#waits) {
      const { group } = wait.led.shard;
      if (!leads(wait.led)) wait.reject(deposed(group.id));
      else if (wait.isOver()) wait.resolve();
      else if (now > wait.until) wait.reject(spoilt(group.id, 'did not finish its pending writes in time'));
      else {
        if (group.applier.isIdle) continue;
        group.applyNow();
        isAsked = true;
        continue;
      }
      this.#waits.delete(wait);
    }
    return isAsked;
  }

  tick(now: number): void {
    for (const [id, until] of this.#kept) if (now > until) this.#drop(id);
    for (const [node, at] of this.#makers) if (now - at > MAKER_MS) this.#makers.delete(node);
    if (this.#waits.size > 0) this.#context.host.requestTurn();
  }

  close(error: EraftError): void {
    for (const id of [...this.#holds.keys(), ...this.#kept.keys()]) this.#drop(id);
    for (const { reject } of this.#waits) reject(error);
    this.#waits.clear();
  }

  async #wait(led: Led, until: number, isOver: () => boolean): Promise<void> {
    if (isOver()) return;
    this.#context.host.requestTurn();
    await new Promise<void>((resolve, reject) => this.#waits.add({ led, until, isOver, resolve, reject }));
  }

  /** Confirms with a ReadIndex round that this node is still the shard's leader, in the same term. */
  async #round(led: Led): Promise<void> {
    const { id } = led.shard.group;
    const frame = new Uint8Array(NO_KEYS);
    writeFrameHeader(frame, 0, FRAME.read, id, 0, HOLD_MS);
    await answerTo(
      (from) => this.#context.ask(frame, from),
      FRAME.readReply,
      () => undefined,
    );
    if (!leads(led)) throw deposed(id);
  }

  /** Returns the names of the transaction locks that the shard holds as a participant. */
  #lentBy(group: number): string[] {
    const loans = this.#context.machine.transactionLocks(group);
    return loans.filter(({ home }) => home !== group).map(({ name }) => toHex(name));
  }

  #led(group: number): Led {
    const shard = this.#shards.get(group);
    if (shard?.group.raft.role !== 'leader') throw deposed(group);
    return { shard, term: shard.group.raft.term };
  }

  #rangeOf(group: number): { readonly first: string; readonly end: string } {
    const place = this.#context.machine.keyRange(group);
    if (place === null || place.system) throw spoilt(group, 'has split');
    return { first: toHex(place.start), end: toHex(place.end) };
  }

  #holdOf(id: number): Hold {
    const hold = this.#holds.get(id);
    if (hold === undefined) throw new EraftError('ERAFT_UNAVAILABLE', 'the cross-shard snapshot timed out before all shards were ready');
    return hold;
  }
}

function leads({ shard: { group }, term }: Led): boolean {
  return !group.isStopped && group.raft.role === 'leader' && group.raft.term === term;
}

const spoilt = (group: number, why: string): EraftError => new EraftError('ERAFT_UNAVAILABLE', `shard ${group} ${why}`);
const deposed = (group: number): EraftError => spoilt(group, 'has changed its leader');
