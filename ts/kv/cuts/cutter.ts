// Cross-shard snapshots: point-in-time views of several shards. Any node can coordinate one, for its clients or for a
// backup.
//
// survey.ts finds the shards and their leaders. holds.ts runs the protocol steps on those leaders. cut-desk.ts handles
// request frames and tracks which client holds which snapshot.
import { EraftError } from '../../base/errors.js';
import {
  compareByFirstKey,
  type CrossShardSnapshot,
  type HexKeyRange,
  type PinnedShard,
  type SnapshotStep,
  decodeCrossShardSnapshot,
  encodeCrossShardSnapshotRequest,
} from '../../proto/cut-frames.js';
import { FRAME } from '../../proto/frame.js';
import { answerTo } from '../answer.js';
import type { KvContext } from '../context.js';
import type { Requester } from '../requester.js';
import { HOLD_MS, type Holds, KEPT_MS } from './holds.js';
import { survey } from './survey.js';

/** The bounds of the exponential backoff between attempts. */
const RETRY_MS_MIN = 10;
const RETRY_MS_MAX = 500;
/**
 * Writes need time to run between snapshots. After each snapshot, a coordinator waits for this factor times the
 * snapshot's duration times the number of active coordinators.
 */
const REST_PER_MAKER = 2;
const REST_MS_MAX = HOLD_MS;
/** Smaller ids are reserved for the `SNAPSHOT` constants of scan requests. */
const ID_MIN = 2;

/** Sends a request to a peer. Returns false if the peer is unreachable. */
export type AskPeer = (frame: Uint8Array, from: Requester, to: number, deadlineMs: number) => boolean;

/** A caller that is waiting for the next snapshot. */
interface Wish {
  readonly shards: readonly PinnedShard[];
  readonly goOn: () => boolean;
  readonly resolve: (id: number) => void;
  readonly reject: (error: unknown) => void;
}

interface Made {
  /** The node that holds each group's read snapshot. */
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
  /**
   * The number of active coordinators, including this node: the highest count that a leader reported for the last
   * snapshot.
   */
  #makers = 1;
  #isBusy = false;
  #closed: EraftError | null = null;

  constructor(context: KvContext, holds: Holds, askPeer: AskPeer) {
    this.#context = context;
    this.#holds = holds;
    this.#askPeer = askPeer;
  }

  /**
   * Takes a snapshot of the shards that cover `ranges`, as of some instant during this call. The caller must `release`
   * it.
   *
   * @param isWanted - Called before each retry. Returns false to give up.
   * @param onShard - Called with the shard that is being waited for, or with zero if there is none.
   */
  async take(ranges: readonly HexKeyRange[], goOn: () => boolean, onShard: (group: number) => void): Promise<CrossShardSnapshot> {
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
    this.#tell(made.nodes.values(), { type: 'drop', id });
  }

  /** Returns the node that holds the read snapshot of `group`. */
  nodeOf(id: number, group: number): number | undefined {
    return this.#made.get(id)?.nodes.get(group);
  }

  /**
   * Renews open snapshots on their nodes, because a backup may not read a shard until hours after the snapshot was
   * taken.
   */
  tick(now: number): void {
    for (const [id, made] of this.#made) {
      if (now - made.keptAt < KEPT_MS / 10) continue;
      made.keptAt = now;
      this.#tell(made.nodes.values(), { type: 'keep', id });
    }
  }

  close(error: EraftError): void {
    this.#closed = error;
    for (const { reject } of this.#wishes.splice(0)) reject(error);
  }

  /** Creates one snapshot at a time. All requests that were queued before it starts share it. */
  async #work(): Promise<void> {
    const { clock } = this.#context;
    this.#isBusy = true;
    while (this.#wishes.length > 0) {
      const wishes: Wish[] = [];
      for (const wish of this.#wishes.splice(0)) {
        if (wish.goOn()) wishes.push(wish);
        else wish.reject(new EraftError('ERAFT_READ_TIMEOUT', 'timed out while waiting for a cross-shard snapshot'));
      }
      const began = clock.now();
      try {
        const id = await this.#make(unionOf(wishes), wishes.length);
        for (const { resolve } of wishes) resolve(id);
      } catch (error) {
        // Also fail the newly queued requests, so that they repeat discovery: a shard may have failed since their
        // probes.
        for (const { reject } of [...wishes, ...this.#wishes.splice(0)]) reject(error);
      }
      await this.#rest(Math.min((clock.now() - began) * REST_PER_MAKER * this.#makers, REST_MS_MAX));
    }
    this.#isBusy = false;
  }

  // SAFETY: the read snapshots show the store at a single instant, between the last pin and the first validation.
  // Claim:   at that instant each read snapshot contains all that its shard has committed, and no transaction is
  //          visible in one read snapshot but missing from another.
  // Why:     a read snapshot covers its leader's whole log. After that instant the leader checks that its log has not
  //          grown, and a quorum confirms that there was no other leader. So no reader, watcher or follower can have
  //          seen newer data, and log time has not advanced. No key is locked in any read snapshot, so each transaction
  //          is either resolved in all of them or undecided.
  // Assumes: each step starts only after all leaders have completed the previous one. Clocks do not matter: a write
  //          barrier that times out early invalidates the snapshot.
  // Tested:  test/scenarios/shards/cuts.test.ts
  async #make(shards: readonly PinnedShard[], users: number): Promise<number> {
    const { clock, random } = this.#context;
    const id = ID_MIN + Math.floor(random() * (Number.MAX_SAFE_INTEGER - ID_MIN));
    const leaders = [...new Set(shards.map(({ node }) => node))];
    const all = (step: (node: number) => SnapshotStep) => Promise.all(leaders.map((node) => this.#ask(node, step(node))));
    try {
      await all((leader) => ({ type: 'drain', id, shards: shards.filter(({ node }) => node === leader) }));
      await all(() => ({ type: 'pin', id }));
      this.#makers = Math.max(1, ...(await all(() => ({ type: 'confirm', id }))));
    } catch (error) {
      this.#tell(leaders, { type: 'drop', id });
      throw error;
    }
    const nodes = new Map(shards.map(({ group, node }) => [group, node]));
    if (users > 0) this.#made.set(id, { nodes, users, keptAt: clock.now() });
    return id;
  }

  /** Runs one step on `node`. Returns the number of active coordinators that the node has seen. */
  async #ask(node: number, step: SnapshotStep): Promise<number> {
    if (this.#closed !== null) throw this.#closed;
    if (node === this.#context.host.membership.id) return await this.#holds.step(step, node);
    const ask = (from: Requester): void => {
      if (!this.#askPeer(encodeCrossShardSnapshotRequest(step), from, node, HOLD_MS))
        throw new EraftError('ERAFT_UNAVAILABLE', `cannot take a cross-shard snapshot: node ${node}, which leads one of the shards, is unreachable`);
    };
    return await answerTo(ask, FRAME.crossShardSnapshotReply, (body) => decodeCrossShardSnapshot(body).activeCoordinators ?? 1);
  }

  /** Sends a step without waiting for responses. A node that misses it drops the snapshot after a timeout. */
  #tell(nodes: Iterable<number>, step: SnapshotStep): void {
    for (const node of new Set(nodes)) this.#ask(node, step).catch(() => undefined);
  }

  #rest(ms: number): Promise<void> {
    return new Promise((resolve) => this.#context.clock.after(Math.ceil(ms), resolve));
  }
}

/**
 * Returns the union of the requests' shards, in key order.
 *
 * @throws EraftError if two requests disagree on a shard's leader or range.
 */
function unionOf(wishes: readonly Wish[]): PinnedShard[] {
  const all = new Map<number, PinnedShard>();
  for (const shard of wishes.flatMap(({ shards }) => shards)) {
    const { node, end } = all.get(shard.group) ?? shard;
    if (node !== shard.node || end !== shard.end)
      throw new EraftError('ERAFT_UNAVAILABLE', `shard ${shard.group} has split or changed its leader`);
    all.set(shard.group, shard);
  }
  return [...all.values()].sort(compareByFirstKey);
}
