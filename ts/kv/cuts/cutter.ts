// Cuts: views of several shards, all of one moment. Any node makes them, for its own clients and backups.
//
//   survey.ts  who leads the shards      holds.ts  what those leaders do      cut-desk.ts  frames, and what each client holds
import { EraftError } from '../../base/errors.js';
import {
  byFirst,
  type Cut,
  type CutRange,
  type CutShard,
  type CutStep,
  decodeCut,
  encodeCutRequest,
} from '../../proto/cut-frames.js';
import { FRAME } from '../../proto/frame.js';
import { answerTo } from '../answer.js';
import type { KvContext } from '../context.js';
import type { Requester } from '../requester.js';
import { HOLD_MS, type Holds, KEPT_MS } from './holds.js';
import { survey } from './survey.js';

/** Between attempts; it doubles. */
const RETRY_MS_MIN = 10;
const RETRY_MS_MAX = 500;
/** Writes need time between cuts. So a node rests after each: twice as long as the cut took, times the nodes that make cuts. */
const REST_PER_MAKER = 2;
const REST_MS_MAX = HOLD_MS;
/** Ids below it mean something else to a scan. */
const ID_MIN = 2;

/** False: that node cannot be reached now. */
export type AskPeer = (frame: Uint8Array, from: Requester, to: number, deadlineMs: number) => boolean;

/** Somebody who waits for the next cut. */
interface Wish {
  readonly shards: readonly CutShard[];
  readonly goOn: () => boolean;
  readonly resolve: (id: number) => void;
  readonly reject: (error: unknown) => void;
}

interface Made {
  /** Who keeps the view, by group. */
  readonly nodes: ReadonlyMap<number, number>;
  users: number;
  keptAt: number;
}

export class Cutter {
  readonly #context: KvContext;
  readonly #holds: Holds;
  readonly #askPeer: AskPeer;
  readonly #made = new Map<number, Made>();
  #wishes: Wish[] = [];
  /** Nodes that make cuts, this one included: the most that a leader has told in the last one. */
  #makers = 1;
  #isBusy = false;
  #closed: EraftError | null = null;

  constructor(context: KvContext, holds: Holds, askPeer: AskPeer) {
    this.#context = context;
    this.#holds = holds;
    this.#askPeer = askPeer;
  }

  /**
   * A cut of the shards that have these keys, at a moment during this call. Whoever gets it has to `release` it.
   *
   * @param goOn - asked before each further attempt
   * @param onShard - told which shard it waits for; 0: none
   */
  async take(ranges: readonly CutRange[], goOn: () => boolean, onShard: (group: number) => void): Promise<Cut> {
    for (let waitMs = RETRY_MS_MIN; ; waitMs = Math.min(2 * waitMs, RETRY_MS_MAX)) {
      try {
        const shards = await survey(this.#context, ranges, onShard);
        onShard(0);
        const id = await new Promise<number>((resolve, reject) => {
          this.#wishes.push({ shards, goOn, resolve, reject });
          if (!this.#isBusy) void this.#work();
        });
        return { id, shards };
      } catch (error) {
        if (this.#closed !== null) throw this.#closed;
        if (!EraftError.is(error) || error.code === 'ERAFT_FRAME_TOO_LARGE' || !goOn()) throw error;
      }
      await this.#rest(waitMs);
    }
  }

  release(id: number): void {
    const made = this.#made.get(id);
    if (made === undefined || --made.users > 0) return;
    this.#made.delete(id);
    this.#tell(made.nodes.values(), { what: 'drop', id });
  }

  /** Who keeps the view of this group. */
  nodeOf(id: number, group: number): number | undefined {
    return this.#made.get(id)?.nodes.get(group);
  }

  /** A shard's turn to be read may come hours after the cut. */
  tick(now: number): void {
    for (const [id, made] of this.#made) {
      if (now - made.keptAt < KEPT_MS / 10) continue;
      made.keptAt = now;
      this.#tell(made.nodes.values(), { what: 'keep', id });
    }
  }

  close(error: EraftError): void {
    this.#closed = error;
    for (const { reject } of this.#wishes.splice(0)) reject(error);
  }

  /** One cut at a time, for all who have come before it begins. */
  async #work(): Promise<void> {
    const { clock } = this.#context;
    this.#isBusy = true;
    while (this.#wishes.length > 0) {
      const wishes: Wish[] = [];
      for (const wish of this.#wishes.splice(0)) {
        if (wish.goOn()) wishes.push(wish);
        else wish.reject(new EraftError('ERAFT_READ_TIMEOUT', 'the shards were not read in time'));
      }
      const began = clock.now();
      try {
        const id = await this.#make(unionOf(wishes), wishes.length);
        for (const { resolve } of wishes) resolve(id);
      } catch (error) {
        // Those who have come meanwhile look again, too: a shard may have died since they did.
        for (const { reject } of [...wishes, ...this.#wishes.splice(0)]) reject(error);
      }
      await this.#rest(Math.min((clock.now() - began) * REST_PER_MAKER * this.#makers, REST_MS_MAX));
    }
    this.#isBusy = false;
  }

  // SAFETY: the views of a cut are the store as it was at one moment: between the last pin and the first confirmation.
  // Claim:   at that moment each view has all that its shard has committed, and no transaction is in one view and missing in another.
  // Why:     a view has its leader's whole log. After that moment the leader finds its log no longer, and a majority confirms that
  //          nobody else has led. So nothing newer existed, for no reader, watcher or follower; nor has log time gone on.
  //          No key is lent in any view: a transaction has come back to all of them, or has not been decided.
  // Rests:   each step begins when all have answered the one before. Not on clocks: a hold that ends early makes the cut void.
  // Checked: test/scenarios/shards/cuts.test.ts
  async #make(shards: readonly CutShard[], users: number): Promise<number> {
    const { clock, random } = this.#context;
    const id = ID_MIN + Math.floor(random() * (Number.MAX_SAFE_INTEGER - ID_MIN));
    const leaders = [...new Set(shards.map(({ node }) => node))];
    const all = (step: (node: number) => CutStep) => Promise.all(leaders.map((node) => this.#ask(node, step(node))));
    try {
      await all((leader) => ({ what: 'drain', id, shards: shards.filter(({ node }) => node === leader) }));
      await all(() => ({ what: 'pin', id }));
      this.#makers = Math.max(1, ...(await all(() => ({ what: 'confirm', id }))));
    } catch (error) {
      this.#tell(leaders, { what: 'drop', id });
      throw error;
    }
    const nodes = new Map(shards.map(({ group, node }) => [group, node]));
    if (users > 0) this.#made.set(id, { nodes, users, keptAt: clock.now() });
    return id;
  }

  /** @returns how many nodes make cuts there */
  async #ask(node: number, step: CutStep): Promise<number> {
    if (this.#closed !== null) throw this.#closed;
    if (node === this.#context.host.membership.id) return await this.#holds.step(step, node);
    const ask = (from: Requester): void => {
      if (!this.#askPeer(encodeCutRequest(step), from, node, HOLD_MS))
        throw new EraftError('ERAFT_UNAVAILABLE', `node ${node}, which leads a shard, cannot be reached`);
    };
    return await answerTo(ask, FRAME.cutReply, (body) => decodeCut(body).makers ?? 1);
  }

  /** Who does not hear it lets go by itself. */
  #tell(nodes: Iterable<number>, step: CutStep): void {
    for (const node of new Set(nodes)) this.#ask(node, step).catch(() => undefined);
  }

  #rest(ms: number): Promise<void> {
    return new Promise((resolve) => this.#context.clock.after(Math.ceil(ms), resolve));
  }
}

/** @throws EraftError when they have not found the same */
function unionOf(wishes: readonly Wish[]): CutShard[] {
  const all = new Map<number, CutShard>();
  for (const shard of wishes.flatMap(({ shards }) => shards)) {
    const { node, end } = all.get(shard.group) ?? shard;
    if (node !== shard.node || end !== shard.end)
      throw new EraftError('ERAFT_UNAVAILABLE', `shard ${shard.group} has split, or has another leader`);
    all.set(shard.group, shard);
  }
  return [...all.values()].sort(byFirst);
}
