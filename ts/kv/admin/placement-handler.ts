import { fromLatin1 } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { formatCount, formatIdList } from '../../base/format.js';
import { formatKey } from '../../base/format-key.js';
import { EVERY_TICK, NOT_DUE } from '../../multiraft/tick-tasks.js';
import { PlacementController } from '../../placement/controller.js';
import { hasRoomForShard } from '../../placement/move-scheduler.js';
import { FIRST_SHARD, type ShardMapCache } from '../../placement/shard-map-cache.js';
import { base64ToLatin1Key } from '../../placement/split-rules.js';
import type { ControlMessage, LoadReport, ShardDescriptor } from '../../proto/control-messages.js';
import { frameBody, META_GROUP } from '../../proto/frame.js';
import { decodePlacementRequest, encodeShardLayout, type PlacementRequest } from '../../proto/placement.js';
import type { InternalClient } from '../internal-client.js';
import type { NodeDeps } from '../node-deps.js';
import { asEraftError, type PendingRequest } from '../pending-request.js';
import type { LeaderDispatcher } from '../routing/leader-dispatcher.js';
import type { SplitRule } from '../split/split-key.js';
import { createLeaderResponder } from './leader-response.js';
import { describeNodes, ineligibilityReason, isReachable, replacementObstacle } from './node-eligibility.js';
import { SystemKeyClient } from './system-keys.js';

const SHARDS_PER_NODE_MAX = 5_000;
/**
 * The bytes budgeted for one group's Raft state in the write-ahead log. Each segment starts with the states of all
 * groups on the node. These states may fill at most one eighth of the segment, which limits the number of shards.
 */
const GROUP_STATE_BYTES = 512;
const TIMEOUT_PREFIX = 'the placement request timed out, but may still complete';

/** See `ClusterStatus.decommissioning`. */
export type RemovalProgress = { readonly progress: string; readonly isPaused: boolean };

interface PlacementHandlerDeps
  extends NodeDeps<'cluster' | 'metaReplica' | 'turns' | 'stateMachine' | 'network' | 'clock' | 'logger' | 'limits'> {
  readonly loadReportIntervalMs: number;
  readonly client: InternalClient;
  readonly splitRule: SplitRule;
  readonly dispatcher: LeaderDispatcher;
}

/**
 * Runs the placement controller on the meta group's leader. Passes it the requests to list, split or move shards, and
 * tells membership changes whether the shards still need a node.
 */
export class PlacementHandler {
  readonly #deps: PlacementHandlerDeps;
  readonly #controller: PlacementController;

  constructor(
    deps: PlacementHandlerDeps,
    shardMap: ShardMapCache,
    segmentBytes: number,
    sendCommand: (command: ControlMessage) => void,
  ) {
    const { cluster, logger, stateMachine, client, turns } = deps;
    this.#deps = deps;
    this.#controller = new PlacementController({
      shardMap,
      systemKeys: new SystemKeyClient(client),
      metaGroupConf: () => cluster.membership.conf,
      shardsPerNodeMax: Math.min(SHARDS_PER_NODE_MAX, Math.floor(segmentBytes / 8 / GROUP_STATE_BYTES)),
      isSharded: () => stateMachine.keyRange(META_GROUP)?.system === true,
      firstSplitKey: () => cluster.find(FIRST_SHARD)?.conf.firstSplitKey,
      isLeader: () => cluster.metaReplica.isEstablishedLeader,
      term: () => cluster.metaReplica.term,
      isStaying: (node) => {
        const { voters, learners } = cluster.metaReplica.latestConf;
        return voters.includes(node) || learners.includes(node);
      },
      isDamaged: (node) => cluster.metaReplica.damage.affects(node),
      nodes: () => describeNodes(deps, this.#controller.replicationFactor),
      sendCommand,
      loadReportIntervalMs: deps.loadReportIntervalMs,
      scheduleTick: () => turns.requestControlTurn(),
      logger,
    });
  }

  /** @throws EraftError ERAFT_BAD_REQUEST */
  handle(frame: Uint8Array, pending: PendingRequest): void {
    const request = decodePlacementRequest(frameBody(frame));
    pending.isAdminChange = request.type !== 'shards';
    if (!this.#deps.dispatcher.serveOrForward(frame, pending, this.#deps.cluster.metaReplica)) return;
    // From here on, the request may take effect even if it times out.
    pending.markDispatched();
    pending.timeoutReason = () => this.#timeoutReason(request);
    const splitKey = request.type === 'split' && !request.force ? base64ToLatin1Key(request.key) : undefined;
    if (splitKey === undefined || !this.#deps.splitRule.mayApplyTo(splitKey)) this.#submit(request, pending);
    else
      this.#checkSplitRule(splitKey)
        .then(() => this.#submit(request, pending))
        .catch((error) => pending.reject(asEraftError(error)));
  }

  async #checkSplitRule(key: string): Promise<void> {
    const { cluster, client, splitRule: rule } = this.#deps;
    const shard = cluster.shardMap.shardOf(key);
    if (shard === undefined) throw new EraftError('ERAFT_UNAVAILABLE', 'the shard of this key is not known yet. Retry');
    if (shard.start === key) return;
    const prefix = await rule.findIndivisiblePrefix(client, { ...shard, first: shard.start }, key).catch((cause) => {
      throw new EraftError('ERAFT_UNAVAILABLE', `cannot read shard ${shard.group} to split it. Retry`, { cause });
    });
    if (prefix === undefined || prefix === key) return;
    const name = formatKey(fromLatin1(prefix));
    throw new EraftError(
      'ERAFT_NEEDS_FORCE',
      `this split would divide the ${rule.subject} ${name}, which would make it many times slower. Split at ${name} instead`,
    );
  }

  #submit(request: PlacementRequest, pending: PendingRequest): void {
    const { group, requestId } = pending;
    if (this.#deps.cluster.metaReplica.role !== 'leader') {
      pending.rejectNotLeader();
      return;
    }
    const isWanted = (): boolean => !pending.releaseIfAbandoned();
    const respond = createLeaderResponder(this.#deps.metaReplica, pending);
    this.#controller.submit(request, isWanted, (outcome) => {
      // The outcome is either the resulting placement of all shards, or an error.
      const response = 'shards' in outcome ? encodeShardLayout(outcome, group, requestId) : outcome;
      if (request.type !== 'shards' && request.type !== 'autoSplit') respond(response);
      else if (!EraftError.is(response)) pending.reply(response);
      else if (request.type === 'autoSplit')
        // A shard's leader sent this request, and its rejection is routine. `pending.fail` only sends the error,
        // whereas `reject` also counts it in the metrics.
        pending.fail(response);
      else pending.reject(response);
    });
  }

  onLoadReport(node: number, report: LoadReport): void {
    this.#controller.onLoadReport(node, report, this.#deps.clock.now());
  }

  #timeoutReason(request: PlacementRequest): string {
    if (request.type !== 'move' && request.type !== 'lead') return `${TIMEOUT_PREFIX}. Retry`;
    const { shard } = request;
    const { cluster } = this.#deps;
    const descriptor = cluster.shardMap.find(shard);
    if (descriptor !== undefined && descriptor.leader === undefined)
      return `${TIMEOUT_PREFIX}: shard ${shard} has no leader and cannot move while most of its nodes are unreachable. Start those nodes`;
    if (request.type === 'lead' && descriptor?.verdict?.diverged.includes(request.node))
      return `${TIMEOUT_PREFIX}: shard ${shard} has diverged on node ${request.node}. Run eraft shard rebuild ${shard} ${request.node}`;
    if (request.type === 'lead' && cluster.hasBrokenLink(request.node))
      return `${TIMEOUT_PREFIX}: node ${request.node} has, or recently had, a broken link to a peer. Run eraft doctor to find the link`;
    if (request.type === 'lead' && cluster.links.fasterLeaders(request.node, descriptor?.nodes ?? []).length > 0)
      return `${TIMEOUT_PREFIX}: the network or disk of node ${request.node} is, or recently was, too slow for a leader. Run eraft doctor`;
    const moveTargets = this.#controller.moveTargetsOf(shard);
    if (request.type === 'lead' && moveTargets !== undefined)
      return `${TIMEOUT_PREFIX}: shard ${shard} keeps its leader until it has moved to ${formatIdList('node', moveTargets)}. Run eraft doctor, or move the shard to other nodes`;
    const nodes = request.type === 'move' ? request.nodes : [request.node];
    const full = nodes.find((id) => {
      const roomBytes = cluster.nodeReports.roomBytesOf(id);
      return request.type === 'lead' ? roomBytes === 0 : descriptor && !hasRoomForShard({ id, roomBytes }, descriptor);
    });
    if (full !== undefined)
      return `${TIMEOUT_PREFIX}: the disk of node ${full} is too full for shard ${shard}. Free some disk space, or choose another node`;
    const obstacle = nodes.map((id) => ineligibilityReason(this.#deps, id)).find((reason) => reason !== undefined);
    return obstacle === undefined
      ? `${TIMEOUT_PREFIX}. Retry, or run eraft doctor`
      : `${TIMEOUT_PREFIX}: ${obstacle}, or choose another node`;
  }

  /** Returns whether any shard has a replica on `node`. */
  hostsShards(node: number): boolean {
    return this.#controller.isNodeInUse(node);
  }

  /**
   * Checks that no shard loses fault tolerance when `node` is removed. Returns false if that is not known yet.
   *
   * @param replacement - The node that takes its place. It may have joined so recently that it is not connected yet.
   *   The check is then left to the drain, which pauses while it is unsafe.
   * @throws EraftError ERAFT_NEEDS_FORCE
   */
  checkRemoval(node: number, replacement?: number): boolean {
    if (!this.hostsShards(node)) return true;
    return (replacement !== undefined && !isReachable(this.#deps, replacement)) || this.#controller.checkRemoval(node);
  }

  /** Describes why a decommissioning node still has shards. */
  describeDrain(node: number): RemovalProgress {
    const { shards } = this.#deps.cluster.shardMap;
    const remaining = shards.filter(({ nodes, learners }) => nodes.includes(node) || learners.includes(node));
    const leaderless = remaining.find(({ leader }) => leader === undefined);
    if (leaderless !== undefined) {
      const reason = `shard ${leaderless.group} cannot move while most of its nodes are unreachable`;
      const progress = `${reason}. Start those nodes. If they are permanently lost, use eraft recover; data that only they held is lost`;
      return { progress, isPaused: true };
    }
    const risk =
      replacementObstacle(this.#deps, node, this.#controller.replicationFactor) ??
      this.#controller.pausedDrains.get(node) ??
      this.#describeLackOfRoom(remaining);
    return risk === undefined
      ? { progress: `${formatCount(remaining.length, 'shard')} must still move`, isPaused: false }
      : { progress: `its removal is paused: ${risk}`, isPaused: true };
  }

  #describeLackOfRoom(shards: readonly ShardDescriptor[]): string | undefined {
    const shard = shards.find(({ group }) => this.#controller.isWaitingForRoom(group));
    return (
      shard &&
      `too few other nodes have room for shard ${shard.group}. Free some disk space, add a node, or use --force for each of its departing nodes`
    );
  }

  get dueAt(): number {
    return this.#deps.cluster.metaReplica.role === 'leader' ? EVERY_TICK : NOT_DUE;
  }

  tick(now: number): void {
    this.#controller.tick(now);
  }

  /**
   * Called at the start of each control turn. Runs the controller if a request is waiting, so that the request is
   * not delayed until the next tick.
   */
  beforeControlTurn(): void {
    if (this.#controller.hasPendingRequests) this.#controller.tick(this.#deps.clock.now());
  }

  /** Fails all pending placement requests. */
  failAll(makeError: () => EraftError): void {
    this.#controller.failAll(makeError);
  }
}
