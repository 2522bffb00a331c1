import type { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { ControlMessage, LoadReport } from '../proto/control-messages.js';
import type { PlacementRequest, WireShardLayout } from '../proto/placement.js';
import { LayoutHistory } from './layout-history.js';
import { LeaderLoadBalancer } from './leader-load.js';
import { MoveScheduler } from './move-scheduler.js';
import { PlacementOverrides } from './overrides.js';
import { PlacementRequests, type RequestCallback } from './requests.js';
import { base64ToLatin1Key } from './split-rules.js';
import type { SystemKeys } from './system-keys.js';
import { assertRemovalKeepsTolerance, pauseUnsafeDrains } from './tolerance-check.js';
import { type ClusterFacts, PlacementView } from './view.js';

export interface PlacementControllerDeps extends ClusterFacts {
  readonly systemKeys: SystemKeys;
  /** Returns whether this node leads the meta group and has all entries that earlier leaders committed. */
  readonly isLeader: () => boolean;
  /** Returns this node's current term in the meta group. */
  readonly term: () => number;
  /** Returns whether the node is a member whose removal is not in the meta group's log, committed or not. */
  readonly isStaying: (node: number) => boolean;
  /** Returns whether the node is known to have a damaged store. */
  readonly isDamaged: (node: number) => boolean;
  /** Sends a command, such as a split, a move or a leader change, to the leader of the group that it names. */
  readonly sendCommand: (command: ControlMessage) => void;
  /** Returns `GroupConf.firstSplitKey` of the first shard, which starts with a replica on every node. */
  readonly firstSplitKey: () => string | undefined;
  /** Requests a call to `tick` soon. */
  readonly scheduleTick: () => void;
  /** How often each node reports its load. */
  readonly loadReportIntervalMs: number;
  readonly logger: Pick<Logger, 'info' | 'warn'>;
}

const RECONCILE_INTERVAL_MS = 200;
const RESEND_INTERVAL_MS = 1_000;

/**
 * Decides which nodes hold and lead each shard, like TiKV's PD, and serves requests to split and move shards.
 *
 * It runs on the leader of the meta group.
 *
 * SAFETY: a controller can be replaced at any moment.
 * Claim:   any operation that a controller starts is either completed by the next controller or has no effect.
 * Why:     the controller keeps no essential state in memory. The desired state is in system keys, shard leaders report
 *          the actual state, and the controller repeatedly sends commands for the difference. A command to move a shard
 *          names the Raft configuration that it was planned for, so a delayed one from an earlier controller is
 *          rejected. Group ids are never allocated twice.
 * Tested:  test/sim/kv/placement.test.ts, test/sim/scenarios/shards/long-operations.test.ts
 */
export class PlacementController {
  /** The decommissioning nodes that kept their replicas in the last plan, each with the reason. */
  pausedDrains: ReadonlyMap<number, string> = new Map();
  readonly #deps: PlacementControllerDeps;
  readonly #history: LayoutHistory;
  readonly #overrides: PlacementOverrides;
  readonly #moves: MoveScheduler;
  readonly #leaderLoad: LeaderLoadBalancer;
  readonly #view: PlacementView;
  readonly #requests: PlacementRequests;
  /** The term in which this leader has read the layout history and the overrides. */
  #loadedTerm: number | undefined;
  #isReconciling = false;
  #lastReconcileAt = Number.NEGATIVE_INFINITY;
  /** The shard map version at the last reconciliation, or undefined if a request has arrived since. */
  #reconciledVersion: number | undefined;
  /** The last plan: its inputs as JSON, its time, and whether it needed no commands. */
  #lastPlan = { inputs: '', at: Number.NEGATIVE_INFINITY, converged: false };

  constructor(deps: PlacementControllerDeps) {
    this.#deps = deps;
    const history = new LayoutHistory(deps.systemKeys, deps.logger);
    const overrides = new PlacementOverrides(deps.systemKeys);
    this.#history = history;
    this.#overrides = overrides;
    this.#moves = new MoveScheduler(overrides, deps.isDamaged);
    this.#leaderLoad = new LeaderLoadBalancer(overrides, deps.loadReportIntervalMs);
    this.#view = new PlacementView({ ...deps, overrides, history });
    this.#requests = new PlacementRequests({ ...deps, overrides, history, moves: this.#moves }, this.#view);
  }

  /** What was read in an earlier term does not count, because another leader may have changed it since. */
  get #isLoaded(): boolean {
    return this.#loadedTerm === this.#deps.term();
  }

  get replicationFactor(): number {
    return this.#view.replicationFactor;
  }

  get currentLayout(): WireShardLayout {
    return this.#view.currentLayout;
  }

  /** Returns the nodes to which the shard is moving. Undefined if it is not moving. */
  moveTargetsOf(group: number): readonly number[] | undefined {
    return this.#moves.targetsOf(group);
  }

  /** Returns whether the last plan has left the shard on a departing node, because too few others have room for it. */
  isWaitingForRoom(group: number): boolean {
    return this.#moves.waitingForRoom.has(group);
  }

  /** Queues a request. See `PlacementRequests.add`. */
  submit(request: PlacementRequest, isCallerWaiting: () => boolean, done: RequestCallback): void {
    if (!this.#requests.add(request, isCallerWaiting, done)) return;
    this.#reconciledVersion = undefined;
    this.#deps.scheduleTick();
  }

  onLoadReport(node: number, report: LoadReport, now: number): void {
    this.#leaderLoad.onReport(node, report, now);
  }

  /** Whether any request is pending. If so, `tick` should be called in every iteration of the event loop. */
  get hasPendingRequests(): boolean {
    return !this.#requests.isEmpty;
  }

  /** Fails all pending requests. Called when another node becomes the leader, so that callers retry there. */
  failAll(createError: () => EraftError): void {
    this.#requests.failAll(createError);
  }

  /**
   * Returns whether any shard has a voter or learner on `node`, or true if that is unknown. Returns false before the
   * first split, because the meta group is then the only group, and removing the node removes its replica.
   */
  isNodeInUse(node: number): boolean {
    if (!this.#deps.isLeader()) return true; // Only the leader can be sure.
    if (!this.#deps.isSharded()) return false;
    if (!this.#isLoaded || !this.#deps.shardMap.isComplete) return true;
    return this.#deps.shardMap.shards.some(({ nodes, learners }) => nodes.includes(node) || learners.includes(node));
  }

  /**
   * Checks that no shard loses fault tolerance when `node` is removed. Returns false if that is not known yet.
   *
   * @throws {@link EraftError} `ERAFT_NEEDS_FORCE`
   */
  checkRemoval(node: number): boolean {
    const { shardMap, isLeader } = this.#deps;
    if (!isLeader() || !this.#isLoaded || !shardMap.isComplete) return false;
    assertRemovalKeepsTolerance(this.#view.planInput(shardMap.shards), node);
    return true;
  }

  /**
   * Starts a reconciliation if one is due. A reconciliation advances the pending requests, and sends commands for the
   * difference between the actual and the planned placement. One is due periodically, and at once if a request is new
   * or if the shard map has changed while a request is pending.
   */
  tick(now: number): void {
    // The leadership can leave this node and return between two ticks.
    if (!this.#deps.isLeader() || (this.#loadedTerm !== undefined && !this.#isLoaded)) {
      this.#loadedTerm = undefined;
      this.#moves.cancelAll();
      return;
    }
    const { version } = this.#deps.shardMap;
    const isUrgent = this.hasPendingRequests && version !== this.#reconciledVersion;
    if (this.#isReconciling || (!isUrgent && now - this.#lastReconcileAt < RECONCILE_INTERVAL_MS)) return;
    this.#lastReconcileAt = now;
    this.#reconciledVersion = version;
    this.#isReconciling = true;
    this.#reconcile(now)
      .catch((error: unknown) => this.#deps.logger.warn('shard placement failed and will be retried', { error }))
      .finally(() => {
        this.#isReconciling = false;
        if (this.hasPendingRequests) this.#deps.scheduleTick();
      });
  }

  async #reconcile(now: number): Promise<void> {
    if (this.#deps.isSharded() && (!this.#isLoaded || this.#overrides.needsReload)) await this.#load();
    if (this.#deps.isSharded() && !(this.#isLoaded && this.#deps.shardMap.isComplete)) return;
    if (this.hasPendingRequests) await this.#requests.advanceAll();
    if (!this.#deps.isSharded() || !this.#deps.shardMap.isComplete) return;
    await this.#removeObsoleteOverrides();
    await this.#requests.resumeFirstSplit(this.#deps.firstSplitKey());
    await this.#requests.advanceStoredSplits();
    await this.#balanceLoad(now);
    await this.#replanIfDue(now);
  }

  async #replanIfDue(now: number): Promise<void> {
    if (now - this.#lastPlan.at < RECONCILE_INTERVAL_MS) return;
    // Replan when an input has changed. Also replan periodically until converged, because commands can be lost.
    const inputs = JSON.stringify([
      this.#deps.shardMap.version,
      this.#overrides,
      this.#view.replicationFactor,
      this.#deps.nodes(),
    ]);
    if (inputs === this.#lastPlan.inputs && (this.#lastPlan.converged || now - this.#lastPlan.at < RESEND_INTERVAL_MS))
      return;
    this.#lastPlan = { inputs, at: now, converged: false };
    const converged = await this.#sendPlacementCommands(now);
    await this.#history.record(this.currentLayout.shards);
    // The planner ignores obsolete assignments, so a failure to remove them must not hold back its commands.
    await this.#overrides.leadersByLoad.removeWhere(
      (group, { node }) => !this.#deps.shardMap.nodesOf(group).includes(node),
    );
    this.#lastPlan = { inputs, at: now, converged };
  }

  async #balanceLoad(now: number): Promise<void> {
    const { nodes, shardMap, logger } = this.#deps;
    const { spread, gathered } = await this.#leaderLoad.update(nodes, shardMap.shards, now);
    if (spread > 0) logger.info('moving busy leaders off a saturated node', { shards: spread });
    if (gathered > 0) logger.info('gathering leaders, because their load has fallen', { shards: gathered });
  }

  async #load(): Promise<void> {
    const term = this.#deps.term();
    this.#loadedTerm = undefined;
    this.#leaderLoad.reset();
    await this.#history.load();
    this.#restoreDescriptors();
    await this.#overrides.load();
    this.#loadedTerm = term;
  }

  /**
   * Seeds the shard map from the last recorded layout. This covers shards whose leaders have not reported to this node
   * since it started, for example because all their nodes are down.
   */
  #restoreDescriptors(): void {
    for (const { shard: group, start, end, nodes, learners, origin } of this.#history.shards) {
      // With term and indexes at zero, any descriptor from a shard's leader takes precedence.
      const defaults = { term: 0, index: 0, confIndex: 0, hasSteppedDown: false, bytes: 0, system: false };
      this.#deps.shardMap.merge({
        group,
        start: base64ToLatin1Key(start),
        end: base64ToLatin1Key(end),
        nodes,
        learners,
        origin,
        ...defaults,
      });
    }
  }

  /**
   * Removes pins that name a removed node, and leader preferences for a node that no longer has a replica of the shard.
   */
  async #removeObsoleteOverrides(): Promise<void> {
    const members = new Set(this.#deps.nodes().map(({ id }) => id));
    await this.#overrides.pinnedNodes.removeWhere((_, nodes) => !nodes.every((id) => members.has(id)));
    await this.#overrides.preferredLeaders.removeWhere(
      (group, node) => !this.#deps.shardMap.nodesOf(group).includes(node),
    );
  }

  /** Sends the commands that move the actual placement toward the plan. Returns true if none were needed. */
  async #sendPlacementCommands(now: number): Promise<boolean> {
    const { shardMap, sendCommand } = this.#deps;
    const { nodes, reasons } = pauseUnsafeDrains(this.#view.planInput(shardMap.shards));
    this.pausedDrains = reasons;
    const { replicationFactor, smallShardBytes } = this.#view;
    const commands = this.#moves.nextCommands(nodes, shardMap.shards, replicationFactor, now, smallShardBytes);
    for (const command of commands) if (command.type !== 'place') sendCommand(command);
    await this.#sendMoves(commands.filter((command) => command.type === 'place'));
    return commands.length === 0;
  }

  // SAFETY: a shard moves to a node while the meta group removes that node.
  // Claim:   no replica becomes a voter on a node whose removal can still commit.
  // Why:     a learner is promoted only by a command that names a configuration which already has it. This leader sends
  //          none after it has proposed the removal, and proposes no removal while it knows of the learner. The
  //          linearizable read below shows that no later leader existed when the learner was committed, so any such
  //          leader will learn of it from a majority of the shard (`RemovalGuard`).
  // Tested:  test/sim/scenarios/last-intact-replica.test.ts
  async #sendMoves(moves: readonly (ControlMessage & { type: 'place' })[]): Promise<void> {
    if (moves.length === 0) return;
    const { systemKeys, shardMap, isLeader, isStaying, sendCommand } = this.#deps;
    // Any linearizable read confirms that this node still leads. Its result is not needed.
    await systemKeys.scan('setting/', /* limit */ 1);
    if (!isLeader()) return;
    for (const move of moves) {
      const voters = shardMap.find(move.group)?.nodes ?? [];
      if (move.nodes.every((node) => isStaying(node) || voters.includes(node))) sendCommand(move);
    }
  }
}
