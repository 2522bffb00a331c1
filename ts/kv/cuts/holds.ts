// What a node does for a cut with the shards that it leads. cutter.ts tells the order, and why it is right.
import type { Timer } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { type CutShard, type CutStep, hexOf } from '../../proto/cut-frames.js';
import { FRAME, writeFrameHeader } from '../../proto/frame.js';
import { CONSISTENCY, ReadScratch } from '../../proto/read-batch.js';
import { answerTo } from '../answer.js';
import type { KvContext } from '../context.js';
import type { Shard } from '../shard.js';

/** A cut that is not confirmed so long after its first step is dropped: its maker may have died. */
export const HOLD_MS = 1_500;
/** The same for the views of one that its maker has not asked to keep. */
export const KEPT_MS = 60_000;
/** Of all makers together; each keeps to `viewsMax`. */
const CUTS_MAX = 4_096;

/** A node counts as a maker of cuts for so long after its last one. */
const MAKER_MS = 3 * HOLD_MS;

const NO_KEYS = new ReadScratch().frame(CONSISTENCY.linearizable, 0, 0);

/** A shard, and the term in which it is led here. */
interface Led {
  readonly shard: Shard;
  readonly term: number;
}

interface Part extends Led {
  readonly end: string;
  /** The last record in its view; 0: it has none yet. */
  pinned: number;
}

interface Hold {
  readonly parts: readonly Part[];
  readonly until: number;
  readonly timer: Timer;
  /** Each lets something go on that waits for the cut. */
  readonly ends: (() => void)[];
}

/** For something that a shard comes to as it applies its log. */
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
  /** By cut, until it is confirmed. */
  readonly #holds = new Map<number, Hold>();
  /** Cuts that have views here, and until when. */
  readonly #kept = new Map<number, number>();
  readonly #waits = new Set<Wait>();
  /** When each node has last begun a cut here. */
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

  /** Holds nobody up. Resolves when the shard has shown that a cut would not wait long for it; keys whose time is over have expired then. */
  async look(group: number): Promise<CutShard> {
    const { clock, host } = this.#context;
    const led = this.#led(group);
    const { node, applier } = led.shard.group;
    const { lastIndex } = node;
    await this.#round(led);
    const until = clock.now() + HOLD_MS;
    await this.#wait(led, until, () => applier.applied >= lastIndex);
    // Keys that are lent to a dead shard do not come back.
    for (let lent = this.#lentBy(group); lent.length > 0; ) {
      const { applied } = applier;
      await this.#wait(led, until, () => applier.applied > applied);
      if (clock.now() > until) throw spoilt(group, 'has lent keys that do not come back');
      const still = new Set(this.#lentBy(group));
      lent = lent.filter((name) => still.has(name));
    }
    return { group, node: host.membership.id, ...this.#rangeOf(group) };
  }

  /**
   * @param maker - the node that asks
   * @returns how many nodes make cuts here
   * @throws EraftError (rejects): the cut is void
   */
  async step(step: CutStep, maker: number): Promise<number> {
    const { id } = step;
    if (step.what === 'drain') this.#makers.set(maker, this.#context.clock.now());
    if (step.what === 'drain') await this.#drain(id, step.shards);
    else if (step.what === 'pin') await this.#pin(id);
    else if (step.what === 'confirm') await this.#confirm(id);
    else if (step.what === 'drop') this.#drop(id);
    else if (this.has(id)) this.#keep(id);
    return this.#makers.size;
  }

  /** Transactions end, and no new one gets keys. Other writes go on. */
  async #drain(id: number, shards: readonly CutShard[]): Promise<void> {
    const { clock } = this.#context;
    if (this.#holds.has(id) || this.#holds.size + this.#kept.size >= CUTS_MAX)
      throw new EraftError('ERAFT_OVERLOADED', 'too many scans with snapshot and backups are open');
    const parts = shards.map(({ group, end }) => ({ ...this.#led(group), end, pinned: 0 }));
    const timer = clock.after(HOLD_MS, () => this.#drop(id));
    const hold: Hold = { parts, until: clock.now() + HOLD_MS, timer, ends: [] };
    this.#holds.set(id, hold);
    const drain = (part: Part): Promise<void> => {
      let isDrained = false;
      const pause = part.shard.loans.pause(() => {
        isDrained = true;
        this.#context.host.wake();
      });
      hold.ends.push(() => pause.end());
      return this.#wait(part, hold.until, () => isDrained);
    };
    await Promise.all(parts.map(drain));
  }

  /** From here on all writes gather. None that a transaction of these shards needs: every one of them is drained. */
  async #pin(id: number): Promise<void> {
    const { parts, ends, until } = this.#holdOf(id);
    const pin = async (part: Part): Promise<void> => {
      const { group } = part.shard;
      ends.push(group.hold());
      await this.#wait(part, until, () => group.applier.applied >= group.node.lastIndex);
      this.#holdOf(id);
      if (this.#rangeOf(group.id).end !== part.end) throw spoilt(group.id, 'has split');
      this.#keep(id);
      part.pinned = group.applier.applied;
      this.#context.machine.pinCut(id, group.id);
    };
    await Promise.all(parts.map(pin));
  }

  async #confirm(id: number): Promise<void> {
    const { parts } = this.#holdOf(id);
    const changed = parts.find(({ shard, pinned }) => shard.group.node.lastIndex !== pinned);
    this.#letGo(id);
    if (changed !== undefined) throw spoilt(changed.shard.group.id, 'has changed meanwhile');
    await Promise.all(parts.map((part) => this.#round(part)));
  }

  #keep(id: number): void {
    this.#kept.set(id, this.#context.clock.now() + KEPT_MS);
  }

  #drop(id: number): void {
    this.#letGo(id);
    if (this.#kept.delete(id)) this.#context.machine.closeCut(id);
  }

  #letGo(id: number): void {
    const hold = this.#holds.get(id);
    if (hold === undefined) return;
    this.#holds.delete(id);
    hold.timer.cancel();
    for (const end of hold.ends) end();
  }

  /** In each turn. True: an apply was asked for. */
  afterApply(): boolean {
    if (this.#waits.size === 0) return false;
    const now = this.#context.clock.now();
    let isAsked = false;
    for (const wait of this.#waits) {
      const { group } = wait.led.shard;
      if (!leads(wait.led)) wait.reject(deposed(group.id));
      else if (wait.isOver()) wait.resolve();
      else if (now > wait.until) wait.reject(spoilt(group.id, 'has writes that do not come to an end'));
      else {
        if (group.applier.isIdle) continue;
        group.demandApply();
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
    if (this.#waits.size > 0) this.#context.host.wake();
  }

  close(error: EraftError): void {
    for (const id of [...this.#holds.keys(), ...this.#kept.keys()]) this.#drop(id);
    for (const { reject } of this.#waits) reject(error);
    this.#waits.clear();
  }

  async #wait(led: Led, until: number, isOver: () => boolean): Promise<void> {
    if (isOver()) return;
    this.#context.host.wake();
    await new Promise<void>((resolve, reject) => this.#waits.add({ led, until, isOver, resolve, reject }));
  }

  /** Has a majority confirm that nobody else has led the shard until now. */
  async #round(led: Led): Promise<void> {
    const { id } = led.shard.group;
    const frame = new Uint8Array(NO_KEYS);
    writeFrameHeader(frame, 0, FRAME.read, id, 0, HOLD_MS);
    await answerTo(
      (from) => this.#context.ask(frame, from),
      FRAME.values,
      () => undefined,
    );
    if (!leads(led)) throw deposed(id);
  }

  /** The names of its loans. */
  #lentBy(group: number): string[] {
    const loans = this.#context.machine.loans(group);
    return loans.filter(({ home }) => home !== group).map(({ name }) => hexOf(name));
  }

  #led(group: number): Led {
    const shard = this.#shards.get(group);
    if (shard?.group.node.role !== 'leader') throw deposed(group);
    return { shard, term: shard.group.node.term };
  }

  #rangeOf(group: number): { readonly first: string; readonly end: string } {
    const place = this.#context.machine.place(group);
    if (place === null || place.system) throw spoilt(group, 'has split');
    return { first: hexOf(place.start), end: hexOf(place.end) };
  }

  #holdOf(id: number): Hold {
    const hold = this.#holds.get(id);
    if (hold === undefined) throw new EraftError('ERAFT_UNAVAILABLE', 'the shards took too long to agree on a moment');
    return hold;
  }
}

function leads({ shard: { group }, term }: Led): boolean {
  return !group.isStopped && group.node.role === 'leader' && group.node.term === term;
}

const spoilt = (group: number, why: string): EraftError => new EraftError('ERAFT_UNAVAILABLE', `shard ${group} ${why}`);
const deposed = (group: number): EraftError => spoilt(group, 'has another leader');
