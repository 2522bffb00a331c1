// Simulates an administrator who splits and moves shards continually, even during faults, by sending requests to random
// nodes. Also varies the utilization that the nodes report, so that load moves leaders.

import { decodeError } from '../../../ts/proto/connection-frames.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';
import { encodeMembersRequest } from '../../../ts/proto/members.js';
import {
  DEFAULT_REPLICATION_FACTOR,
  decodeShardLayout,
  encodePlacementRequest,
  type PlacementRequest,
  type WireShardLayout,
} from '../../../ts/proto/placement.js';
import type { SplitLimits } from '../../../ts/proto/splitting.js';
import type { Prng } from '../../../ts/simulation/prng.js';
import type { SimulationContext } from '../faults/context.js';
import { sendFrame } from './admin-requests.js';

/** No further splits are requested once there are this many shards. */
const SHARDS_MAX = 6;
/** The delay before each attempt to send the split thresholds. */
const RETRY_MS = 200;
const SPLIT_ALL_INTERVAL_MS = 1_000;
const UTILIZATION_CHANGE_MS = 2_000;

export const toBase64 = (key: string): string => Buffer.from(key).toString('base64');

export interface PlacementChangerDeps {
  readonly sim: SimulationContext;
  readonly prng: Prng;
  readonly utilizationPrng: Prng;
  /** The mean time between requests. Zero disables the requests, so that the cluster keeps its single shard. */
  readonly meanIntervalMs: number;
  /** The thresholds for automatic splits. */
  readonly splitLimits: SplitLimits;
  /** The keys at which a shard may be split. */
  readonly splitKeys: readonly string[];
  /** Whether to split at all of `splitKeys` as soon as possible, regardless of `SHARDS_MAX`. */
  readonly splitAllKeys: boolean;
  readonly trace: (text: string) => void;
}

export class PlacementChanger {
  readonly #deps: PlacementChangerDeps;
  /** From the most recent response. */
  #layout: WireShardLayout = { number: 0, shards: [] };
  /** The replica count that the cluster has last accepted. */
  #replicaCount: number | undefined;
  /** The requests for a replica count that no later one is known to have superseded, and when each has ended. */
  #countRequests: { readonly count: number | undefined; endedAt: number }[] = [];
  #inFlight = 0;
  #isStopped = false;

  constructor(deps: PlacementChangerDeps) {
    this.#deps = deps;
  }

  /** Starts sending requests. Forgets the layout, because the cluster may have been recreated. */
  start(): void {
    this.#isStopped = false;
    this.#layout = { number: 0, shards: [] };
    this.#replicaCount = undefined;
    this.#countRequests = [{ count: undefined, endedAt: Number.NEGATIVE_INFINITY }];
    const { meanIntervalMs, splitLimits } = this.#deps;
    if (meanIntervalMs === 0) return;
    this.#scheduleNext();
    this.#varyUtilization();
    if (this.#deps.splitAllKeys) this.#splitAtAllKeys();
    // A null threshold is disabled. Sends the thresholds if at least one is enabled.
    if ((splitLimits.size ?? splitLimits.load) !== null) this.#sendSplitLimits();
  }

  /** Repeats the requests until a response shows all splits. */
  #splitAtAllKeys(): void {
    const { sim, splitKeys } = this.#deps;
    sim.schedule(SPLIT_ALL_INTERVAL_MS, () => {
      const missing = splitKeys.filter((key) => !this.isShardStart(key));
      if (this.#isStopped || missing.length === 0) return;
      for (const key of missing) this.#send({ type: 'split', key: toBase64(key), force: true });
      this.#splitAtAllKeys();
    });
  }

  #varyUtilization(): void {
    const { sim, utilizationPrng } = this.#deps;
    for (const node of sim.nodes) node.utilization = this.#isStopped ? 0 : utilizationPrng.pick([0.1, 0.4, 0.9, 1]);
    if (!this.#isStopped) sim.schedule(UTILIZATION_CHANGE_MS, () => this.#varyUtilization());
  }

  /** Sends the thresholds for automatic splits, and retries until a node confirms them. */
  #sendSplitLimits(): void {
    const { sim, prng, splitLimits } = this.#deps;
    sim.schedule(RETRY_MS, () => {
      if (this.#isStopped) return;
      sendFrame(sim, prng.pick(sim.nodes), encodeMembersRequest({ type: 'limits', ...splitLimits }), (response) => {
        if (response?.[0] !== FRAME.membersReply) this.#sendSplitLimits();
      });
    });
  }

  /** Stops sending new requests. Those in progress continue. */
  stop(): void {
    this.#isStopped = true;
  }

  get isIdle(): boolean {
    return this.#inFlight === 0;
  }

  /** Sends a request besides the random ones. Returns false if the run has no shards. */
  request(request: PlacementRequest): boolean {
    if (this.#deps.meanIntervalMs > 0) this.#send(request);
    return this.#deps.meanIntervalMs > 0;
  }

  /** Returns whether the last response has shown a split at this key. */
  isShardStart(key: string): boolean {
    return this.#layout.shards.some(({ start }) => start === toBase64(key));
  }

  /** Returns the replica count that was requested for a shard. Undefined if there is none, or the shard is pinned. */
  requestedCountOf(group: number): number | undefined {
    return this.#layout.shards.some(({ shard, pinned }) => shard === group && !pinned) ? this.#replicaCount : undefined;
  }

  /** The highest replica count that may be in effect. A request can take effect although it has timed out. */
  get replicaCountMax(): number {
    const { sim, splitLimits } = this.#deps;
    // After an automatic first split, the default is the number of voters, if that is higher.
    const voters = (splitLimits.size ?? splitLimits.load) === null ? 0 : sim.nodes.length;
    return Math.max(...this.#countRequests.map(({ count }) => count ?? Math.max(DEFAULT_REPLICATION_FACTOR, voters)));
  }

  /** Returns the function to call when the request has ended. */
  #trackCountRequest(count: number): (isAccepted: boolean) => void {
    const { sim } = this.#deps;
    const sentAt = sim.now();
    const request = { count, endedAt: Number.POSITIVE_INFINITY };
    this.#countRequests.push(request);
    return (isAccepted) => {
      request.endedAt = sim.now();
      if (!isAccepted) return;
      this.#replicaCount = count;
      this.#countRequests = this.#countRequests.filter(({ endedAt }) => endedAt >= sentAt);
    };
  }

  #scheduleNext(): void {
    const { sim, prng, meanIntervalMs } = this.#deps;
    sim.schedule(prng.exponential(meanIntervalMs), () => {
      if (this.#isStopped) return;
      // Most requests are forced, because shards with few replicas reach more failure cases.
      this.#send({ ...{ force: prng.chance(0.8) }, ...this.#drawRequest() });
      this.#scheduleNext();
    });
  }

  /**
   * Draws a request. `move` pins a shard to the given nodes, and is listed twice to double its probability. `lead` pins
   * its leader, `release` removes the pins, and `shards` fetches the layout.
   */
  #drawRequest(): PlacementRequest {
    const { prng, splitKeys } = this.#deps;
    const { shards } = this.#layout;
    if (shards.length === 0 || (shards.length < SHARDS_MAX && prng.chance(0.3)))
      return { type: 'split', key: toBase64(prng.pick(splitKeys)) };
    const { shard, nodes } = prng.pick(shards);
    const generators: (() => PlacementRequest)[] = [
      () => ({ type: 'move', shard, nodes: this.#pickNodes() }),
      () => ({ type: 'move', shard, nodes: this.#pickNodes() }),
      () => ({ type: 'lead', shard, node: prng.pick(nodes) }),
      () => ({ type: 'release', shard }),
      () => ({ type: 'shards' }),
    ];
    return prng.pick(generators)();
  }

  /**
   * Picks up to three members of the cluster. If there is no leader to ask for the members (`leader()` is 0), picks
   * from all nodes.
   */
  #pickNodes(): number[] {
    const { prng, sim } = this.#deps;
    const leader = sim.cluster.leader();
    const conf = leader === 0 ? null : sim.cluster.node(leader).conf;
    const ids = sim.cluster.ids.filter((id) => conf === null || conf.includes(id));
    return prng.shuffled(ids).slice(0, Math.max(sim.options.replicasMin, prng.pick([1, 2, 3, 3, 3])));
  }

  #send(request: PlacementRequest): void {
    const { sim, prng, trace } = this.#deps;
    const description = JSON.stringify(request);
    const target = prng.pick(sim.nodes);
    const onEnded = request.type === 'replicas' ? this.#trackCountRequest(request.count) : undefined;
    this.#inFlight++;
    trace(`placement request to node ${target.id}: ${description}`);
    sendFrame(sim, target, encodePlacementRequest(request), (response) => {
      this.#inFlight--;
      // The first byte of a frame is its kind. The response is null after a timeout.
      const kind = response?.[0] ?? 0;
      if (response !== null && kind === FRAME.shardLayout)
        this.#layout = decodeShardLayout(frameBody(response.slice()));
      onEnded?.(kind === FRAME.shardLayout);
      const result = response !== null && kind === FRAME.error ? decodeError(frameBody(response)).code : `${kind}`;
      trace(`${description}: ${result}`);
    });
  }
}
