import type { EraftError } from '../../base/errors.js';
import { Controller } from '../../cluster/controller.js';
import type { PlanNode } from '../../cluster/plan-input.js';
import { decodePlacementRequest, encodeConfiguration, type PlacementRequest } from '../../proto/placement.js';
import type { KvContext } from '../context.js';
import type { Pending } from '../pending.js';
import { SystemRows } from './system-rows.js';

const SHARDS_OF_NODE_MAX = 5_000;
/**
 * The WAL space budgeted per group. Each WAL segment starts with the state of all groups on the node, which may fill at
 * most one eighth of the segment.
 */
const GROUP_STATE_BYTES = 512;
const LATE = 'the placement request timed out, but may still complete';
const DISK = {
  full: 'is full. Free some disk space',
  stalled: 'is not responding. Check the disk',
  doubtful: 'was recently full or stalled. Wait ten minutes',
} as const;

/** A node that is being drained for removal. Draining stops when the removal request is abandoned. */
interface Leaver {
  readonly node: number;
  readonly isWanted: () => boolean;
}

/** Handles shard placement requests by passing them to the placement controller. Runs on the meta group's leader. */
export class PlacementDesk {
  readonly #context: KvContext;
  readonly #controller: Controller;
  #leavers: readonly Leaver[] = [];

  constructor(context: KvContext, segmentBytes: number) {
    const { host, logger, machine, ask } = context;
    this.#context = context;
    this.#controller = new Controller({
      atlas: host.shardMap,
      rows: new SystemRows(ask),
      first: host.group.id,
      conf: () => host.membership.conf,
      shardsOfNodeMax: Math.min(SHARDS_OF_NODE_MAX, Math.floor(segmentBytes / 8 / GROUP_STATE_BYTES)),
      isSharded: () => machine.keyRange(host.group.id)?.system === true,
      leads: () => host.group.isEstablishedLeader,
      nodes: () => this.#nodes(),
      order: (word) => host.sendPlacementCommand(word),
      wake: () => host.requestTurn(),
      logger,
    });
  }

  /** @throws EraftError ERAFT_BAD_REQUEST */
  take(body: Uint8Array, pending: Pending): void {
    const request = decodePlacementRequest(body);
    const { group, request: number } = pending;
    pending.fate = 'in-doubt';
    pending.waitsFor = () => this.#whyLate(request);
    const isWanted = (): boolean => !pending.abandoned();
    this.#controller.ask(request, isWanted, (outcome) => {
      if ('shards' in outcome) pending.reply(encodeConfiguration(outcome, group, number));
      else if (request.type === 'outgrown')
        pending.fail(outcome); // an internal split request: the rejection metric counts only client requests
      else this.#context.reject(pending, outcome);
    });
  }

  #whyLate(request: PlacementRequest): string {
    if (request.type !== 'move' && request.type !== 'lead') return `${LATE}. Retry`;
    const { shard } = request;
    if (this.#context.host.shardMap.find(shard)?.leader === 0)
      return `${LATE}: shard ${shard} has no leader and cannot move while most of its nodes are unreachable. Start those nodes`;
    if (request.type === 'lead' && this.#context.host.hasBrokenLink(request.node))
      return `${LATE}: node ${request.node} has, or recently had, a broken link to a peer. Run eraft doctor to find the link`;
    const nodes = request.type === 'move' ? request.nodes : [request.node];
    const obstacle = nodes.map((id) => this.#whyUnfit(id)).find((why) => why !== '');
    return obstacle === undefined ? `${LATE}. Retry` : `${LATE}: ${obstacle}, or choose another node`;
  }

  /** Returns why the node cannot receive replicas or leaders now, with advice. Empty if the node is eligible. */
  #whyUnfit(id: number): string {
    const { host } = this.#context;
    if (!this.#isThere(id)) return `node ${id} is unreachable. Start it`;
    if (this.#isLeaving(id)) return `node ${id} is being removed. Cancel the removal`;
    if (host.peers.get(id)?.isRepairing === true) return `node ${id} is repairing its log. Wait for the repair to finish`;
    const own = host.progress.diskFull ? 'full' : 'well';
    const health = id === host.membership.id ? own : host.group.raft.healthOf(id);
    return health === 'well' ? '' : `the disk of node ${id} ${DISK[health]}`;
  }

  #isThere(id: number): boolean {
    return id === this.#context.host.membership.id || this.#context.network.connected(id);
  }

  #isLeaving(id: number): boolean {
    return this.#leavers.some(({ node, isWanted }) => node === id && isWanted());
  }

  /** Returns whether any shard has a replica on `node`. */
  isUsed(node: number): boolean {
    return this.#controller.isUsed(node);
  }

  /** Moves all shards off `node`, and places no new ones on it, for as long as `isWanted` returns true. */
  leaves(node: number, isWanted: () => boolean): void {
    this.#leavers = [...this.#leavers, { node, isWanted }];
  }

  tick(now: number): void {
    this.#leavers = this.#leavers.filter(({ isWanted }) => isWanted());
    this.#controller.tick(now);
  }

  /** Runs the controller if a request is waiting, so that the request is not delayed until the next tick. */
  beforeTurn(): void {
    if (this.#controller.isAsked) this.#controller.tick(this.#context.clock.now());
  }

  failAll(error: () => EraftError): void {
    this.#controller.failAll(error);
  }

  #nodes(): PlanNode[] {
    const { host, limits } = this.#context;
    const { ids } = host.membership;
    const fit = new Set(ids.filter((id) => this.#whyUnfit(id) === ''));
    // Replace an unreachable node only if enough eligible nodes remain: a replica that may return is better than none.
    const canReplace = fit.size >= this.#controller.replicas;
    return ids.map((id) => {
      const isReplaced = canReplace && !this.#isThere(id) && host.disconnectedFor(id).ms >= limits.replaceAfterMs;
      const { machine = '', zone = '' } = host.labelsOf(id);
      const stays = !isReplaced && !this.#isLeaving(id);
      return { id, machine, zone, stays, isFit: fit.has(id), hasBrokenLink: host.hasBrokenLink(id) };
    });
  }
}
