// Simulates an operator who splits and moves shards continually, even during faults, by sending requests to random
// nodes.

import { decodeError } from '../../../ts/proto/control-frames.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import { encodeMembersRequest } from '../../../ts/proto/members.js';
import {
  type Configuration,
  decodeConfiguration,
  encodePlacementRequest,
  type PlacementRequest,
} from '../../../ts/proto/placement.js';
import type { SplitLimits } from '../../../ts/proto/splitting.js';
import type { Prng } from '../../../ts/simulation/chance.js';
import type { Stage } from '../faults/stage.js';
import { askAt } from './ask.js';

const SHARDS_MAX = 6;
const AGAIN_MS = 200;

export interface PlacerOptions {
  readonly stage: Stage;
  readonly chance: Prng;
  /** The mean time between requests. Zero disables them, so that there is only one shard. */
  readonly everyMs: number;
  /** The thresholds for automatic splits. */
  readonly limits: SplitLimits;
  /** The keys at which a shard may be split. */
  readonly keys: readonly string[];
  readonly note: (text: string) => void;
}

export class Placer {
  readonly #o: PlacerOptions;
  /** The shard map from the most recent response. */
  #known: Configuration = { number: 0, shards: [] };
  #underWay = 0;
  #isStopped = false;

  constructor(options: PlacerOptions) {
    this.#o = options;
  }

  /** Starts sending requests, with an empty shard map. */
  start(): void {
    this.#isStopped = false;
    this.#known = { number: 0, shards: [] };
    const { everyMs, limits } = this.#o;
    if (everyMs === 0) return;
    this.#next();
    if ((limits.size ?? limits.load) !== null) this.#setLimits();
  }

  #setLimits(): void {
    const { stage, chance, limits } = this.#o;
    stage.later(AGAIN_MS, () => {
      if (this.#isStopped) return;
      askAt(stage, chance.pick(stage.replicas), encodeMembersRequest({ type: 'limits', ...limits }), (answer) => {
        if (answer?.[0] !== FRAME.membersReply) this.#setLimits();
      });
    });
  }

  /** Stops sending new requests. Those in progress continue. */
  stop(): void {
    this.#isStopped = true;
  }

  get isIdle(): boolean {
    return this.#underWay === 0;
  }

  #next(): void {
    const { stage, chance, everyMs } = this.#o;
    stage.later(chance.exponential(everyMs), () => {
      if (this.#isStopped) return;
      this.#ask(this.#wish());
      this.#next();
    });
  }

  #wish(): PlacementRequest {
    const { chance, keys } = this.#o;
    const { shards } = this.#known;
    if (shards.length === 0 || (shards.length < SHARDS_MAX && chance.chance(0.3)))
      return { type: 'split', key: Buffer.from(chance.pick(keys)).toString('base64') };
    const { shard, nodes } = chance.pick(shards);
    const wishes: (() => PlacementRequest)[] = [
      () => ({ type: 'move', shard, nodes: this.#someNodes() }),
      () => ({ type: 'move', shard, nodes: this.#someNodes() }),
      () => ({ type: 'lead', shard, node: chance.pick(nodes) }),
      () => ({ type: 'release', shard }),
      () => ({ type: 'shards' }),
    ];
    return chance.pick(wishes)();
  }

  #someNodes(): number[] {
    const { chance, stage } = this.#o;
    const leader = stage.cluster.leader();
    const conf = leader === 0 ? null : stage.cluster.process(leader).conf;
    const ids = stage.cluster.ids.filter((id) => conf === null || conf.includes(id));
    return chance.shuffled(ids).slice(0, chance.pick([1, 2, 3, 3, 3]));
  }

  #ask(wish: PlacementRequest): void {
    const { stage, chance, note } = this.#o;
    const what = JSON.stringify(wish);
    const to = chance.pick(stage.replicas);
    this.#underWay++;
    note(`placement request to node ${to.id}: ${what}`);
    askAt(stage, to, encodePlacementRequest(wish), (answer) => {
      this.#underWay--;
      const kind = answer?.[0] ?? 0;
      if (answer !== null && kind === FRAME.configuration) this.#known = decodeConfiguration(frameBody(answer.slice()));
      const became = answer !== null && kind === FRAME.error ? decodeError(frameBody(answer)).code : `${kind}`;
      note(`${what}: ${became}`);
    });
  }
}
