import { EraftError } from '../base/errors.js';
import type { Logger } from '../base/logger.js';
import type { ControlMessage, ShardDescriptor } from '../proto/control-messages.js';
import { confStateOf, type GroupConf } from '../proto/group-conf.js';
import type { AutoSplitRequest, Configuration, PlacementRequest, ShardInfo } from '../proto/placement.js';
import { areSameNodes } from '../proto/placement.js';
import { effectiveSplitLimits } from '../proto/splitting.js';
import { GROUP_COUNTER_KEY } from '../proto/system-frames.js';
import { LayoutHistory } from './layout-history.js';
import { MoveScheduler } from './move-scheduler.js';
import { PlacementOverrides } from './overrides.js';
import type { PlanNode } from './plan-input.js';
import { FIRST_SHARD, type ShardMapCache } from './shard-map-cache.js';
import { base64ToLatin1Key, checkAutoSplit, checkShardLimit } from './split-rules.js';
import type { SystemKeys } from './system-keys.js';
import {
  assertMoveKeepsTolerance,
  assertRemovalKeepsTolerance,
  assertToleranceKept,
  assertUnpinningKeepsTolerance,
  type PlanInput,
} from './tolerance-check.js';

export interface PlacementControllerDeps {
  /** This node's cache of shard descriptors: each shard's key range, members and leader. */
  readonly shardMap: ShardMapCache;
  /** Access to the cluster metadata that the meta group stores. */
  readonly systemKeys: SystemKeys;
  /** The id of the meta group, the Raft group that stores cluster metadata. */
  readonly metaGroupId: number;
  /** Returns the configuration of the meta group. */
  readonly metaGroupConf: () => GroupConf;
  /** A split is rejected if it would give a node more shards than this. */
  readonly shardsPerNodeMax: number;
  /** Returns whether the key space has ever been split. */
  readonly isSharded: () => boolean;
  /** Returns whether this node leads the meta group and has all entries that earlier leaders committed. */
  readonly isLeader: () => boolean;
  readonly nodes: () => readonly PlanNode[];
  /** Sends a command, such as a split, a move or a leader change, to the leader of the group that it names. */
  readonly sendCommand: (command: ControlMessage) => void;
  /** Requests a call to `tick` soon. */
  readonly scheduleTick: () => void;
  readonly logger: Pick<Logger, 'info' | 'warn'>;
}

const DEFAULT_REPLICATION_FACTOR = 3;
const RECONCILE_INTERVAL_MS = 200;
const RESEND_INTERVAL_MS = 1_000;
const PENDING_REQUESTS_MAX = 256;

interface PendingRequest {
  readonly request: PlacementRequest;
  readonly isCallerWaiting: () => boolean;
  readonly done: (outcome: EraftError | Configuration) => void;
  /** For a split, the group id that was allocated for the new shard. Zero until then. */
  childGroupId: number;
  /** True once the request has passed the check for a loss of fault tolerance, which runs before its first effect. */
  isChecked: boolean;
}

/**
 * Decides which nodes hold and lead each shard, like TiKV's PD, and serves requests to split and move shards.
 *
 * It runs on the leader of the meta group: the Raft group that has all nodes as members, and that stores cluster
 * metadata in system keys. Until the first split, the meta group also holds all user keys. Operators can set overrides
 * that pin a shard to certain nodes or choose its leader.
 *
 * SAFETY: a controller can be replaced at any moment.
 * Claim:   any operation that a controller starts is either completed by the next controller or has no effect.
 * Why:     the controller keeps no essential state in memory. The desired state is in system keys, shard leaders report
 *          the actual state, and the controller repeatedly sends commands for the difference. A command to move a shard
 *          names the Raft configuration that it was planned for, so a delayed one from an earlier controller is
 *          rejected. Group ids are never allocated twice.
 * Tested:  test/kv/placement.test.ts
 */
export class PlacementController {
  readonly #deps: PlacementControllerDeps;
  readonly #history: LayoutHistory;
  readonly #overrides: PlacementOverrides;
  readonly #moves: MoveScheduler;
  #pendingRequests: PendingRequest[] = [];
  #state: 'idle' | 'loading' | 'ready' = 'idle';
  #isReconciling = false;
  #lastReconcileAt = Number.NEGATIVE_INFINITY;
  /** The shard map version at the last reconciliation, or -1 if a request has arrived since. */
  #reconciledVersion = -1;
  /** The last plan: its inputs as JSON, its time, and whether it needed no commands. */
  #lastPlan = { inputs: '', at: Number.NEGATIVE_INFINITY, converged: false };

  constructor(deps: PlacementControllerDeps) {
    this.#deps = deps;
    this.#history = new LayoutHistory(deps.systemKeys, deps.logger);
    this.#overrides = new PlacementOverrides(deps.systemKeys);
    this.#moves = new MoveScheduler(this.#overrides);
  }

  /**
   * The number of replicas for unpinned shards, unless an operator has set it. Before the first split, all keys are on
   * the meta group's voters. If that split was automatic, the default is therefore at least the number of those voters,
   * so that the split does not reduce redundancy.
   */
  get replicationFactor(): number {
    const wasSplitManually = this.#deps.shardMap.find(FIRST_SHARD)?.origin?.by === 'manual';
    return (
      this.#overrides.replicationFactor ??
      Math.max(DEFAULT_REPLICATION_FACTOR, wasSplitManually ? 0 : confStateOf(this.#deps.metaGroupConf()).voters.length)
    );
  }

  /**
   * The current shard layout (the range and nodes of every shard), as known to this node. The API calls a layout a
   * `Configuration`.
   */
  get currentLayout(): Configuration {
    const { shards } = this.#deps.shardMap;
    const infos = shards.map((descriptor, i) => this.#toShardInfo(descriptor, shards[i + 1]?.start ?? ''));
    return { number: this.#history.latestNumber, shards: infos };
  }

  /**
   * Queues a request. `done` is called once the request has taken effect or has failed.
   *
   * @param isCallerWaiting - Returns false if the caller has gone, in which case the request is dropped.
   */
  submit(request: PlacementRequest, isCallerWaiting: () => boolean, done: PendingRequest['done']): void {
    if (this.#pendingRequests.length >= PENDING_REQUESTS_MAX) {
      done(
        new EraftError(
          'ERAFT_OVERLOADED',
          `too many pending shard requests (limit ${PENDING_REQUESTS_MAX}). Retry later`,
        ),
      );
      return;
    }
    this.#pendingRequests.push({
      request,
      isCallerWaiting,
      done,
      childGroupId: 0,
      isChecked: 'force' in request && request.force === true,
    });
    this.#reconciledVersion = -1;
    this.#deps.scheduleTick();
  }

  /** Fails the earlier requests for `shard` that conflict with `newer`, because they would undo its effect. */
  #cancelSuperseded(newer: PendingRequest, shard: number): void {
    const isSuperseded = ({ request }: PendingRequest): boolean =>
      'shard' in request && request.shard === shard && supersedes(newer.request, request);
    const superseded = this.#pendingRequests.slice(0, this.#pendingRequests.indexOf(newer)).filter(isSuperseded);
    this.#pendingRequests = this.#pendingRequests.filter((pending) => !superseded.includes(pending));
    const reason = `superseded by a later request for the nodes or leader of shard ${shard}`;
    for (const { done } of superseded) done(new EraftError('ERAFT_BAD_REQUEST', reason));
  }

  /** Whether any request is pending. If so, `tick` should be called in every iteration of the event loop. */
  get hasPendingRequests(): boolean {
    return this.#pendingRequests.length > 0;
  }

  /** Fails all pending requests. Called when another node becomes the leader, so that callers retry there. */
  failAll(createError: () => EraftError): void {
    for (const { done } of this.#pendingRequests.splice(0)) done(createError());
  }

  /**
   * Returns whether any shard has a voter or learner on `node`, or true if that is unknown. Returns false before the
   * first split, because the meta group is then the only group, and removing the node removes its replica.
   */
  isNodeInUse(node: number): boolean {
    if (!this.#deps.isLeader()) return true; // Only the leader can be sure.
    if (!this.#isSharded) return false;
    if (this.#state !== 'ready' || !this.#deps.shardMap.isComplete) return true;
    return this.#deps.shardMap.shards.some(({ nodes, learners }) => nodes.includes(node) || learners.includes(node));
  }

  /**
   * Checks that no shard loses fault tolerance when `node` is removed. Returns false if that is not known yet.
   *
   * @throws {@link EraftError} `ERAFT_NEEDS_FORCE`
   */
  checkRemoval(node: number): boolean {
    const { shardMap, isLeader } = this.#deps;
    if (!isLeader() || this.#state !== 'ready' || !shardMap.isComplete) return false;
    assertRemovalKeepsTolerance(this.#planInput(shardMap.shards), node);
    return true;
  }

  #planInput(descriptors: readonly Pick<ShardDescriptor, 'group' | 'nodes' | 'leader' | 'verdict'>[]): PlanInput {
    const shards = descriptors.map(({ group, nodes, leader, verdict }) => {
      const pinned = this.#overrides.pinnedNodes.get(group) ?? null;
      return { group, nodes, leader, pinned, diverged: verdict?.diverged };
    });
    return { nodes: this.#deps.nodes(), shards, replicationFactor: this.replicationFactor };
  }

  /** Runs `check`, which throws to reject the request, unless the request is forced or has passed it before. */
  #checkOnce(pending: PendingRequest, check: () => void): void {
    if (!pending.isChecked) check();
    pending.isChecked = true;
  }

  /** A new shard does not inherit a pin. The first split leaves the meta group's voters for the default replica count. */
  #assertSplitKeepsTolerance(key: string): void {
    const { shardMap, metaGroupId, metaGroupConf } = this.#deps;
    if (this.#isSharded) {
      const shard = shardMap.shardOf(key);
      if (shard !== undefined && shard.start !== key) assertUnpinningKeepsTolerance(this.#planInput([shard]));
      return;
    }
    const conf = metaGroupConf();
    const before = this.#planInput([
      { group: metaGroupId, nodes: confStateOf(conf).voters, leader: 0, verdict: conf.verdict },
    ]);
    assertToleranceKept(before, { replicationFactor: DEFAULT_REPLICATION_FACTOR });
  }

  /**
   * Starts a reconciliation if one is due. A reconciliation advances the pending requests, and sends commands for the
   * difference between the actual and the planned placement. One is due periodically, and at once if a request is new
   * or if the shard map has changed while a request is pending.
   */
  tick(now: number): void {
    if (!this.#deps.isLeader()) {
      this.#state = 'idle';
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

  get #isSharded(): boolean {
    return this.#deps.isSharded();
  }

  async #reconcile(now: number): Promise<void> {
    if (this.#isSharded && (this.#state !== 'ready' || this.#overrides.needsReload)) await this.#load();
    if (this.#isSharded && !this.#deps.shardMap.isComplete) return;
    for (const pending of [...this.#pendingRequests]) await this.#processRequest(pending);
    if (!this.#isSharded || !this.#deps.shardMap.isComplete) return;
    await this.#removeObsoleteOverrides();
    if (now - this.#lastPlan.at < RECONCILE_INTERVAL_MS) return;
    // Replan when an input has changed. Also replan periodically until converged, because commands can be lost.
    const inputs = JSON.stringify([
      this.#deps.shardMap.version,
      this.#overrides,
      this.replicationFactor,
      this.#deps.nodes(),
    ]);
    if (inputs === this.#lastPlan.inputs && (this.#lastPlan.converged || now - this.#lastPlan.at < RESEND_INTERVAL_MS))
      return;
    this.#lastPlan = { inputs, at: now, converged: false };
    const converged = this.#sendPlacementCommands(now);
    await this.#history.record(this.currentLayout.shards);
    this.#lastPlan = { inputs, at: now, converged };
  }

  async #load(): Promise<void> {
    this.#state = 'loading';
    await this.#history.load();
    this.#restoreDescriptors();
    await this.#overrides.load();
    this.#state = 'ready';
  }

  /**
   * Seeds the shard map from the last recorded layout. This covers shards whose leaders have not reported to this node
   * since it started, for example because all their nodes are down.
   */
  #restoreDescriptors(): void {
    for (const { shard: group, start, end, nodes, learners, origin } of this.#history.shards) {
      // With term and indexes at zero, any descriptor from a shard's leader takes precedence.
      const defaults = { term: 0, index: 0, confIndex: 0, leader: 0, hasSteppedDown: false, bytes: 0, system: false };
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

  async #processRequest(pending: PendingRequest): Promise<void> {
    const { isCallerWaiting, done } = pending;
    if (!this.#pendingRequests.includes(pending)) return;
    let outcome: EraftError | Configuration | null = null;
    try {
      if (isCallerWaiting()) outcome = await this.#tryComplete(pending);
      else this.#pendingRequests = this.#pendingRequests.filter((other) => other !== pending);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      outcome = error;
    }
    // The request may have been cancelled during the await.
    if (outcome === null || !this.#pendingRequests.includes(pending)) return;
    this.#pendingRequests = this.#pendingRequests.filter((other) => other !== pending);
    done(outcome);
  }

  /**
   * Returns the response once the request has taken effect, and null while it is still in progress.
   *
   * @throws {@link EraftError} if the request cannot succeed.
   */
  async #tryComplete(pending: PendingRequest): Promise<Configuration | null> {
    const { request } = pending;
    // A `shards` request fetches the current layout, or the earlier layout with the number `at`.
    if (request.type !== 'shards' || request.at === undefined) {
      if (!(await this.#advanceRequest(pending))) return null;
      // Record the layout first, so that the response carries its number.
      if (request.type !== 'shards' && this.#isSharded) await this.#history.record(this.currentLayout.shards);
      return this.currentLayout;
    }
    const found = this.#isSharded ? await this.#history.read(request.at) : null;
    if (found !== null) return found;
    throw new EraftError('ERAFT_BAD_REQUEST', `configuration ${request.at} does not exist or is no longer retained`);
  }

  /** Performs the next step of a request. Returns true once the request has taken effect. */
  async #advanceRequest(pending: PendingRequest): Promise<boolean> {
    const { request } = pending;
    if (request.type === 'shards') return true;
    if (request.type === 'split') {
      const key = base64ToLatin1Key(request.key);
      this.#checkOnce(pending, () => this.#assertSplitKeepsTolerance(key));
      return await this.#split(pending, key);
    }
    if (this.#overrides.needsReload) return false;
    if (request.type === 'autoSplit') return await this.#autoSplit(pending, request);
    if (request.type === 'replicas') {
      this.#assertSharded();
      const changes = { replicationFactor: request.count };
      this.#checkOnce(pending, () => assertToleranceKept(this.#planInput(this.#deps.shardMap.shards), changes));
      await this.#overrides.setReplicationFactor(request.count);
      return true;
    }
    const shard = this.#deps.shardMap.shards.find(({ group }) => group === request.shard);
    if (shard === undefined) throw new EraftError('ERAFT_BAD_REQUEST', `shard ${request.shard} does not exist`);
    if (request.type !== 'release') this.#assertValidTargets(request, shard);
    this.#checkOnce(pending, () => {
      if (request.type === 'move') assertMoveKeepsTolerance(this.#planInput([shard]), request.nodes);
      if (request.type === 'release') assertUnpinningKeepsTolerance(this.#planInput([shard]));
    });
    this.#cancelSuperseded(pending, request.shard);
    if (request.type === 'move') return await this.#pinShard(shard, request.nodes);
    if (request.type === 'lead') return await this.#setPreferredLeader(shard, request.node);
    await this.#overrides.clearShard(request.shard);
    // Only `release` gets here. It removes the overrides, and learners show that a move is in progress.
    if (shard.learners.length > 0) this.#moves.cancel(request.shard); // Abort the move, whose target node may be dead.
    return true;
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

  /** @throws {@link EraftError} if the request names an unknown node, or a leader that has no replica of the shard. */
  #assertValidTargets(
    request: PlacementRequest & { readonly type: 'move' | 'lead' },
    { group, nodes }: ShardDescriptor,
  ): void {
    const targets = request.type === 'move' ? request.nodes : [request.node];
    const unknownNodes = targets.filter((id) => !this.#deps.nodes().some((node) => node.id === id));
    if (unknownNodes.length > 0) throw new EraftError('ERAFT_BAD_REQUEST', `unknown node ${unknownNodes.join(', ')}`);
    this.#assertSharded();
    if (request.type === 'move' || nodes.includes(request.node)) return;
    const reason = `its replicas are on nodes ${nodes.join(', ')}. Move the shard to that node first`;
    throw new EraftError('ERAFT_BAD_REQUEST', `node ${request.node} cannot lead shard ${group}: ${reason}`);
  }

  /** @throws {@link EraftError} if the key space has never been split. */
  #assertSharded(): void {
    if (this.#isSharded) return;
    const advice = 'Its replicas are on the voting nodes; use eraft node voters or eraft node lead instead';
    throw new EraftError(
      'ERAFT_BAD_REQUEST',
      `the store has only one shard, because it has never been split. ${advice}`,
    );
  }

  /**
   * Advances a shard's request for an automatic split, and returns true once it is complete. A request without a key
   * only checks that a split would be allowed.
   *
   * @throws {@link EraftError} if the shard must not be split automatically.
   */
  async #autoSplit(pending: PendingRequest, request: AutoSplitRequest): Promise<boolean> {
    const { shardMap, metaGroupConf, nodes, shardsPerNodeMax } = this.#deps;
    const key = base64ToLatin1Key(request.key);
    const shard = shardMap.shardOf(key || base64ToLatin1Key(request.start));
    if (shard === undefined) return false;
    if (key !== '' && shard.start === key) return true;
    // Process automatic splits one at a time, so that each is checked against the result of the previous ones.
    if (this.#pendingRequests.find((other) => other.request.type === 'autoSplit') !== pending) return false;
    const { shards } = shardMap;
    const limits = effectiveSplitLimits(metaGroupConf().splitLimits);
    const context = {
      shards,
      limits,
      members: confStateOf(metaGroupConf()),
      nodes: nodes(),
      replicationFactor: this.replicationFactor,
      overrides: this.#overrides,
    };
    const reason = checkAutoSplit(request, shard, context) || checkShardLimit(shard, shards, shardsPerNodeMax);
    if (reason !== '') throw new EraftError('ERAFT_BAD_REQUEST', reason);
    return key === '' || (await this.#split(pending, key, request));
  }

  /**
   * Sends the next command that is needed to split at `key`. Returns true once a shard starts at `key` and has a
   * leader. The first split of a cluster starts by moving all user keys out of the meta group.
   *
   * @param autoSplit - The request that triggered an automatic split. Omitted for a manual split.
   */
  async #split(pending: PendingRequest, key: string, autoSplit?: AutoSplitRequest): Promise<boolean> {
    const { shardMap, metaGroupId, sendCommand, systemKeys, shardsPerNodeMax } = this.#deps;
    // An automatic split also carries the end key that the shard had at the request, and the limit that it exceeded.
    const splitOrigin = (from: number) =>
      autoSplit && {
        end: base64ToLatin1Key(autoSplit.end),
        origin: { from, by: autoSplit.by, limit: autoSplit.limit },
      };
    if (!this.#isSharded) {
      // Splitting at the empty key gives all user keys to the first shard.
      sendCommand({ type: 'split', group: metaGroupId, id: FIRST_SHARD, key: '', ...splitOrigin(metaGroupId) });
      return false;
    }
    const shard = shardMap.shardOf(key);
    if (shard === undefined || shard.start === key) return shard !== undefined && shard.leader !== 0;
    const capacityError = checkShardLimit(shard, shardMap.shards, shardsPerNodeMax);
    if (capacityError !== '') throw new EraftError('ERAFT_BAD_REQUEST', `cannot split the shard: ${capacityError}`);
    if (pending.childGroupId === 0)
      pending.childGroupId = FIRST_SHARD + (await systemKeys.incrementCounter(GROUP_COUNTER_KEY));
    sendCommand({ type: 'split', group: shard.group, id: pending.childGroupId, key, ...splitOrigin(shard.group) });
    return false;
  }

  /** Pins the shard to the nodes `to`. Returns true once it has moved there. */
  async #pinShard({ group, nodes, learners, leader }: ShardDescriptor, to: readonly number[]): Promise<boolean> {
    const targetNodes = [...new Set(to)].sort((a, b) => a - b);
    if (await this.#overrides.pinnedNodes.set(group, targetNodes)) this.#moves.cancel(group);
    return learners.length === 0 && areSameNodes(nodes, targetNodes) && (leader === 0 || nodes.includes(leader));
  }

  /** Makes `node` the shard's preferred leader. Returns true once it leads. */
  async #setPreferredLeader({ group, leader }: ShardDescriptor, node: number): Promise<boolean> {
    await this.#overrides.preferredLeaders.set(group, node);
    return leader === node;
  }

  /** Sends the commands that move the actual placement toward the plan. Returns true if none were needed. */
  #sendPlacementCommands(now: number): boolean {
    const commands = this.#moves.nextCommands(
      this.#deps.nodes(),
      this.#deps.shardMap.shards,
      this.replicationFactor,
      now,
    );
    for (const command of commands) this.#deps.sendCommand(command);
    return commands.length === 0;
  }

  #toShardInfo({ group, start, nodes, learners, leader, bytes, origin }: ShardDescriptor, end: string): ShardInfo {
    const pinnedNodes = this.#overrides.pinnedNodes.get(group);
    return {
      shard: group,
      start: Buffer.from(start, 'latin1').toString('base64'),
      end: Buffer.from(end, 'latin1').toString('base64'),
      ...{ nodes, learners, leader, bytes, origin, pinned: pinnedNodes !== undefined },
      wanted: pinnedNodes ?? [],
      wantedLeader: this.#overrides.preferredLeaders.get(group),
    };
  }
}

/** Returns whether `later` conflicts with `earlier`. Both requests must concern the same shard. */
function supersedes(later: PlacementRequest, earlier: PlacementRequest): boolean {
  if (later.type === 'release') return earlier.type !== 'release';
  if (later.type === 'move') return earlier.type === 'move' && !areSameNodes(earlier.nodes, later.nodes);
  return later.type === 'lead' && earlier.type === 'lead' && earlier.node !== later.node;
}
