import { isDeepStrictEqual } from 'node:util';
import { EraftError } from '../../base/errors.js';
import {
  applyChange,
  assertNeedsNoDamagedMember,
  type MemberView,
  type Removal,
  storedRemoval,
} from '../../multiraft/membership/changes.js';
import { EVERY_TICK, NOT_DUE } from '../../multiraft/tick-tasks.js';
import { confStateOf, isDecommissioning, isJoint } from '../../proto/group-conf.js';
import type { NodeDeps } from '../node-deps.js';
import type { PendingRequest } from '../pending-request.js';
import { createLeaderResponder } from './leader-response.js';
import { isReachable } from './node-eligibility.js';
import type { PlacementHandler, RemovalProgress } from './placement-handler.js';

/** A removal stays in the queue of configuration changes at least this long, even if its caller stops waiting. */
const STORE_GRACE_MS = 1_000;

interface RemovalRequest {
  readonly node: number;
  readonly pending: PendingRequest;
  readonly graceEndsAt: number;
  /** True once the meta group's configuration marks the node as decommissioning. */
  isStored: boolean;
}

interface DecommissionerDeps extends NodeDeps<'cluster' | 'metaReplica' | 'network' | 'clock'> {
  readonly placement: PlacementHandler;
  /** Responds with the current members. */
  readonly reply: (pending: PendingRequest) => void;
}

// SAFETY: a removal outlasts its request, its leader, and the conditions under which it was accepted.
// Claim:   an accepted removal ends only when the node is removed or the operator cancels. It removes no node that has
//          a replica of a shard, and unless it is forced, none of its steps reduces fault tolerance.
// Why:     the request is stored in the meta group's configuration, from which every leader derives the next step. The
//          shards are checked again before each plan (`pauseUnsafeDrains`), and the voters before the last step.
// Assumes: a node gets the stored request with every configuration: from the log, from a snapshot, and when it joins.
// Tested:  test/sim/scenarios/shards/long-operations.test.ts, and the simulator's check RemovalIsRemembered
/**
 * Removes nodes. Runs on the leader of the meta group, in three steps:
 *
 * 1. `request` validates the removal, and stores it. From then on the node is *decommissioning*.
 * 2. The placement controller moves the node's shards away.
 * 3. `tick` removes the node from the configuration.
 */
export class Decommissioner {
  readonly #deps: DecommissionerDeps;
  readonly #view: MemberView;
  readonly #requests = new Set<RemovalRequest>();
  /** The nodes whose last step is queued. */
  readonly #finishing = new Set<number>();

  constructor(deps: DecommissionerDeps) {
    const { cluster } = deps;
    this.#deps = deps;
    this.#view = {
      isConnected: (id) => isReachable(deps, id),
      isCaughtUp: (id) => cluster.metaReplica.isCaughtUp(id),
      isDamaged: (id) => cluster.metaReplica.damage.affects(id),
      labelsOf: (id) => cluster.labelsOf(id),
    };
  }

  /** Responds to `pending` when the node has been removed, or when the removal is refused or cancelled. */
  request(removal: Removal, pending: PendingRequest): void {
    const { metaReplica, placement, clock } = this.#deps;
    const node = removal.id;
    const request = { node, pending, graceEndsAt: clock.now() + STORE_GRACE_MS, isStored: false };
    // The queue may repeat the check. One success suffices, because the drain pauses if it becomes unsafe later.
    let isChecked = false;
    const checkShards = (): boolean => {
      isChecked ||= placement.checkRemoval(node, removal.type === 'replace' ? removal.by : undefined);
      return isChecked;
    };
    const change = {
      type: 'decommission',
      removal,
      hostsShards: () => placement.hostsShards(node),
      checkShards,
    } as const;
    pending.timeoutReason = () => this.#timeoutReason(request);
    const respond = createLeaderResponder(metaReplica, pending);
    this.#requests.add(request);
    metaReplica.changes.request(
      change,
      () => this.#requests.has(request),
      (outcome) => {
        if (EraftError.is(outcome)) respond(outcome);
        else request.isStored = true;
        this.#settleRequests();
      },
    );
    metaReplica.schedule();
  }

  /**
   * Drops the requests for `node` that are not stored yet, so that none of them undoes a cancellation. Their entry may
   * already be in the log, and may remove the node, so only the outcome of the cancellation decides their response.
   *
   * @returns A function to call with that outcome. If the cancellation has failed, the callers repeat their requests.
   */
  dropUnstored(node: number): (isCancelled: boolean) => void {
    const dropped = [...this.#requests].filter((request) => request.node === node && !request.isStored);
    for (const request of dropped) this.#requests.delete(request);
    // The leadership must be confirmed after the arrival of the cancellation, and not only after that of the removal.
    const responders = dropped.map(({ pending }) => createLeaderResponder(this.#deps.metaReplica, pending));
    return (isCancelled) => {
      if (isCancelled) for (const respond of responders) respond(cancelledError(node));
      else for (const { pending } of dropped) pending.rejectNotLeader();
    };
  }

  get dueAt(): number {
    const { conf } = this.#deps.cluster.membership;
    const hasRemoval = [...conf.members.keys()].some((node) => storedRemoval(conf, node) !== undefined);
    return hasRemoval || this.#requests.size > 0 ? EVERY_TICK : NOT_DUE;
  }

  tick(): void {
    const { metaReplica, membership } = this.#deps.cluster;
    this.#settleRequests();
    if (!metaReplica.isEstablishedLeader) return;
    for (const node of membership.conf.members.keys()) {
      const removal = storedRemoval(membership.conf, node);
      if (removal !== undefined && !this.#finishing.has(node) && this.#isReady(removal)) this.#finish(removal);
    }
  }

  /** Describes what the removal of a decommissioning node waits for. Only the leader knows that. */
  progressOf(node: number): RemovalProgress {
    const { cluster, placement } = this.#deps;
    if (placement.hostsShards(node)) return placement.describeDrain(node);
    const removal = storedRemoval(cluster.membership.conf, node);
    const progress = 'its removal waits for a quorum of the remaining voters';
    return (removal && this.#voterObstacleTo(removal)) ?? this.#shardObstacle() ?? { progress, isPaused: false };
  }

  /** Describes the damaged shard, if any, that holds up the removal of nodes. */
  #shardObstacle(): RemovalProgress | undefined {
    const shard = this.#deps.cluster.shardAwaitedForRemoval;
    if (shard === undefined) return undefined;
    const progress = `it may have the last intact copy of shard ${shard}, which has no majority of intact replicas running. Start the nodes of that shard, or run eraft doctor`;
    return { progress, isPaused: true };
  }

  #finish(removal: Removal): void {
    const { metaReplica } = this.#deps;
    // The change may wait behind a cancellation, or behind a split that places a new shard on the node.
    const isWanted = (): boolean => {
      if (this.#isReady(removal)) return true;
      this.#finishing.delete(removal.id);
      return false;
    };
    this.#finishing.add(removal.id);
    metaReplica.changes.request(removal, isWanted, () => {
      this.#finishing.delete(removal.id);
      this.#settleRequests();
    });
    metaReplica.schedule();
  }

  #isReady(removal: Removal): boolean {
    const { cluster, placement } = this.#deps;
    const { conf } = cluster.membership;
    if (isJoint(conf) || !isDeepStrictEqual(storedRemoval(conf, removal.id), removal)) return false;
    return !placement.hostsShards(removal.id) && this.#voterObstacleTo(removal) === undefined;
  }

  /** Returns why the voters cannot do without the node yet. `applyChange` returns null while no successor is ready. */
  #voterObstacleTo(removal: Removal): RemovalProgress | undefined {
    const { conf } = this.#deps.cluster.membership;
    try {
      const next = isJoint(conf) ? conf : applyChange(conf, removal, this.#view);
      if (next !== null) {
        assertNeedsNoDamagedMember(conf, next, this.#view);
        return undefined;
      }
      const successor = removal.type === 'replace' ? `node ${removal.by}` : 'a learner';
      const candidates = removal.type === 'replace' ? [removal.by] : confStateOf(conf).learners;
      const isPaused = !candidates.some(this.#view.isConnected);
      return { progress: `${successor} must be running and caught up before it can take over the vote`, isPaused };
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      return { progress: `its removal is paused: ${error.message}`, isPaused: true };
    }
  }

  #settleRequests(): void {
    const { cluster, clock, reply } = this.#deps;
    const { conf } = cluster.membership;
    for (const request of this.#requests) {
      const { node, pending, isStored, graceEndsAt } = request;
      if (isStored && !conf.members.has(node)) reply(pending);
      else if (isStored && !isDecommissioning(conf, node)) pending.reject(cancelledError(node));
      else if (cluster.metaReplica.role !== 'leader') pending.rejectNotLeader(); // The client asks the next leader.
      if (pending.releaseIfAbandoned() && (isStored || clock.now() >= graceEndsAt)) this.#requests.delete(request);
    }
  }

  #timeoutReason({ node, isStored }: RemovalRequest): string {
    const obstacle = this.#shardObstacle();
    if (!isStored && obstacle !== undefined) return `node ${node} was not removed, because ${obstacle.progress}`;
    if (!isStored)
      return `the cluster has not confirmed the removal of node ${node} yet. Check eraft status, and retry`;
    const advice = `The removal continues, unless you run: eraft node cancel-removal ${node}`;
    return `node ${node} is still decommissioning: ${this.progressOf(node).progress}. ${advice}`;
  }
}

function cancelledError(node: number): EraftError {
  return new EraftError('ERAFT_BAD_REQUEST', `the removal of node ${node} was cancelled`);
}
