import { EraftError } from '../base/errors.js';
import type { ControlMessage, ShardDescriptor } from '../proto/control-messages.js';
import { META_GROUP } from '../proto/frame.js';
import { confStateOf } from '../proto/group-conf.js';
import {
  type AutoSplitRequest,
  areSameNodes,
  DEFAULT_REPLICATION_FACTOR,
  type PlacementRequest,
  type WireShardLayout,
} from '../proto/placement.js';
import { effectiveSplitLimits } from '../proto/splitting.js';
import { GROUP_COUNTER_KEY } from '../proto/system-frames.js';
import type { MoveScheduler } from './move-scheduler.js';
import { FIRST_SHARD } from './shard-map-cache.js';
import { base64ToLatin1Key, checkAutoSplit, checkShardLimit } from './split-rules.js';
import type { SystemKeys } from './system-keys.js';
import { assertMoveKeepsTolerance, assertToleranceKept, assertUnpinningKeepsTolerance } from './tolerance-check.js';
import type { PlacementView, PlacementViewDeps } from './view.js';

export type RequestCallback = (outcome: EraftError | WireShardLayout) => void;

const PENDING_REQUESTS_MAX = 256;

type OverrideRequest = Extract<PlacementRequest, { type: 'move' | 'lead' | 'release' }>;

interface PendingRequest {
  readonly request: PlacementRequest;
  readonly isCallerWaiting: () => boolean;
  readonly done: RequestCallback;
  /** For a split whose command has been sent, its key and the group id of the new shard. */
  sentSplit?: { readonly key: string; readonly childGroupId: number };
  /** True once the request has passed the check for a loss of fault tolerance, which runs before its first effect. */
  isChecked: boolean;
}

export interface PlacementRequestsDeps extends PlacementViewDeps {
  readonly systemKeys: SystemKeys;
  readonly moves: MoveScheduler;
  readonly sendCommand: (command: ControlMessage) => void;
}

/**
 * The pending requests to split, move and lead shards. Each reconciliation of the `PlacementController` repeats a
 * request's next step (`#advanceRequest`), until the shard map shows that the request has taken effect.
 */
export class PlacementRequests {
  readonly #view: PlacementView;
  readonly #deps: PlacementRequestsDeps;
  readonly #queue = new Set<PendingRequest>();

  constructor(deps: PlacementRequestsDeps, view: PlacementView) {
    this.#view = view;
    this.#deps = deps;
  }

  /**
   * Queues a request. `done` is called once the request has taken effect or has failed.
   *
   * @param isCallerWaiting - Returns false if the caller has gone, in which case an operator's change is stored and
   *   continues without the request.
   * @returns False if the queue is full, in which case `done` has been called.
   */
  add(request: PlacementRequest, isCallerWaiting: () => boolean, done: RequestCallback): boolean {
    if (this.#queue.size >= PENDING_REQUESTS_MAX) {
      done(
        new EraftError(
          'ERAFT_OVERLOADED',
          `too many pending shard requests (limit ${PENDING_REQUESTS_MAX}). Retry later`,
        ),
      );
      return false;
    }
    this.#queue.add({ request, isCallerWaiting, done, isChecked: 'force' in request && request.force === true });
    return true;
  }

  /** Fails the earlier requests for `shard` that conflict with `newer`, because they would undo its effect. */
  #cancelSuperseded(newer: PendingRequest, shard: number): void {
    const isSuperseded = ({ request }: PendingRequest): boolean =>
      'shard' in request && request.shard === shard && supersedes(newer.request, request);
    const queue = [...this.#queue];
    const superseded = queue.slice(0, queue.indexOf(newer)).filter(isSuperseded);
    for (const pending of superseded) this.#queue.delete(pending);
    const reason = `superseded by a later request for the nodes or leader of shard ${shard}`;
    for (const { done } of superseded) done(new EraftError('ERAFT_BAD_REQUEST', reason));
  }

  get isEmpty(): boolean {
    return this.#queue.size === 0;
  }

  failAll(createError: () => EraftError): void {
    const failed = [...this.#queue];
    this.#queue.clear();
    for (const { done } of failed) done(createError());
  }

  /** Performs the next step of each request, in the order of arrival. */
  async advanceAll(): Promise<void> {
    for (const pending of [...this.#queue]) await this.#processRequest(pending);
  }

  /**
   * The first split has two steps: all keys move from the meta group to the first shard, which then splits at `key`.
   * Stores the second step, if an earlier controller has performed only the first.
   */
  async resumeFirstSplit(key: string | undefined): Promise<void> {
    const { overrides, shardMap, shardsPerNodeMax } = this.#deps;
    if (key === undefined || overrides.pendingSplits.entries.length > 0) return;
    const shard = shardMap.shardOf(key);
    if (shard === undefined || shard.start === key || checkShardLimit(shard, shardMap.shards, shardsPerNodeMax)) return;
    if ([...this.#queue].some(({ request }) => request.type === 'split')) return;
    await this.#storeSplit(await this.#childGroupId(shard), key);
  }

  /** Sends the commands for the stored splits, and forgets those that have happened or exceed the limit on shards. */
  async advanceStoredSplits(): Promise<void> {
    const { overrides, shardMap, shardsPerNodeMax, sendCommand } = this.#deps;
    const ended = new Set<number>();
    for (const [id, key] of overrides.pendingSplits.entries) {
      const shard = shardMap.shardOf(key);
      if (shard === undefined) continue;
      if (shard.start === key || checkShardLimit(shard, shardMap.shards, shardsPerNodeMax) !== undefined) {
        ended.add(id);
        continue;
      }
      const childGroupId = await this.#childGroupId(shard, id);
      if (childGroupId !== id) {
        await overrides.pendingSplits.set(childGroupId, key);
        ended.add(id);
      }
      sendCommand({ type: 'split', group: shard.group, id: childGroupId, key });
    }
    await overrides.pendingSplits.removeWhere((id) => ended.has(id));
  }

  async #processRequest(pending: PendingRequest): Promise<void> {
    const { request, isCallerWaiting, done } = pending;
    if (!this.#queue.has(pending)) return;
    let outcome: EraftError | WireShardLayout | null = null;
    try {
      const isAbandoned = !isCallerWaiting();
      const isOperatorChange = request.type !== 'shards' && request.type !== 'autoSplit';
      // A split can be stored only once there are system keys, which the first step of the first split creates.
      const canBeStored = request.type !== 'split' || (this.#deps.isSharded() && this.#deps.shardMap.isComplete);
      if (!isAbandoned || isOperatorChange) outcome = await this.#tryComplete(pending);
      if (isAbandoned && canBeStored) this.#queue.delete(pending);
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      outcome = error;
    }
    // The request may have been cancelled during the await.
    if (outcome === null || !this.#queue.has(pending)) return;
    this.#queue.delete(pending);
    done(outcome);
  }

  /**
   * Returns the response once the request has taken effect, and null while it is still in progress.
   *
   * @throws {@link EraftError} if the request cannot succeed.
   */
  async #tryComplete(pending: PendingRequest): Promise<WireShardLayout | null> {
    const { request } = pending;
    // A `shards` request fetches the current layout, or the earlier layout with the number `at`.
    if (request.type !== 'shards' || request.at === undefined) {
      if (!(await this.#advanceRequest(pending))) return null;
      // Record the layout first, so that the response carries its number.
      if (request.type !== 'shards' && this.#deps.isSharded())
        await this.#deps.history.record(this.#view.currentLayout.shards);
      return this.#view.currentLayout;
    }
    const found = this.#deps.isSharded() ? await this.#deps.history.read(request.at) : null;
    if (found !== null) return found;
    throw new EraftError('ERAFT_BAD_REQUEST', `shard layout ${request.at} does not exist or is no longer retained`);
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
    if (this.#deps.overrides.needsReload) return false;
    if (request.type === 'autoSplit') return await this.#autoSplit(pending, request);
    if (request.type === 'replicas') {
      this.#assertSharded();
      const changes = { replicationFactor: request.count };
      this.#checkOnce(pending, () => assertToleranceKept(this.#view.planInput(this.#deps.shardMap.shards), changes));
      await this.#deps.overrides.setReplicationFactor(request.count);
      return true;
    }
    const shard = this.#deps.shardMap.shards.find(({ group }) => group === request.shard);
    if (shard === undefined) throw new EraftError('ERAFT_BAD_REQUEST', `shard ${request.shard} does not exist`);
    if (request.type !== 'release') this.#assertValidTargets(request, shard);
    this.#checkOnce(pending, () => {
      if (request.type === 'move') assertMoveKeepsTolerance(this.#view.planInput([shard]), request.nodes);
      if (request.type === 'release') assertUnpinningKeepsTolerance(this.#view.planInput([shard]));
    });
    const isComplete = await this.#storeOverride(request, shard);
    // If the write fails, the override of an earlier request stays in effect, so that request must keep waiting.
    if (this.#queue.has(pending)) this.#cancelSuperseded(pending, request.shard);
    return isComplete;
  }

  /** Returns true once the shard is placed as the request asks. */
  async #storeOverride(request: OverrideRequest, shard: ShardDescriptor): Promise<boolean> {
    if (request.type === 'move') return await this.#pinShard(shard, request.nodes);
    if (request.type === 'lead') return await this.#setPreferredLeader(shard, request.node);
    await this.#deps.overrides.clearShard(shard.group);
    // An active move counts as a pin, even before the shard has learners, and its target node may be dead.
    this.#deps.moves.cancel(shard.group);
    return true;
  }

  /** Runs `check`, which throws to reject the request, unless the request is forced or has passed it before. */
  #checkOnce(pending: PendingRequest, check: () => void): void {
    if (!pending.isChecked) check();
    pending.isChecked = true;
  }

  /**
   * A split can change the number of replicas: a new shard does not inherit a pin, and the first split moves the keys
   * from all voters of the meta group to the default number of nodes.
   */
  #assertSplitKeepsTolerance(key: string): void {
    const { shardMap, metaGroupConf } = this.#deps;
    if (this.#deps.isSharded()) {
      const shard = shardMap.shardOf(key);
      if (shard !== undefined && shard.start !== key) assertUnpinningKeepsTolerance(this.#view.planInput([shard]));
      return;
    }
    const conf = metaGroupConf();
    const before = this.#view.planInput([
      { group: META_GROUP, nodes: confStateOf(conf).voters, verdict: conf.verdict },
    ]);
    assertToleranceKept(before, { replicationFactor: DEFAULT_REPLICATION_FACTOR });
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
    if (this.#deps.isSharded()) return;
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
    const key = request.key === undefined ? undefined : base64ToLatin1Key(request.key);
    if (key === '') throw new EraftError('ERAFT_BAD_REQUEST', 'the split key is empty');
    const shard = shardMap.shardOf(key ?? base64ToLatin1Key(request.start));
    if (shard === undefined) return false;
    if (shard.start === key) return true;
    // Process automatic splits one at a time, so that each is checked against the result of the previous ones.
    if ([...this.#queue].find((other) => other.request.type === 'autoSplit') !== pending) return false;
    const { shards } = shardMap;
    const limits = effectiveSplitLimits(metaGroupConf().splitLimits);
    const context = {
      shards,
      limits,
      members: confStateOf(metaGroupConf()),
      nodes: nodes(),
      replicationFactor: this.#view.replicationFactor,
      overrides: this.#deps.overrides,
    };
    const reason = checkAutoSplit(request, shard, context) ?? checkShardLimit(shard, shards, shardsPerNodeMax);
    if (reason !== undefined) throw new EraftError('ERAFT_BAD_REQUEST', reason);
    return key === undefined || (await this.#split(pending, key, request));
  }

  /**
   * Sends the next command that is needed to split at `key`. Returns true once a shard starts at `key` and has a
   * leader. The first split of a cluster starts by moving all user keys out of the meta group.
   *
   * @param autoSplit - The request that triggered an automatic split. Omitted for a manual split.
   */
  async #split(pending: PendingRequest, key: string, autoSplit?: AutoSplitRequest): Promise<boolean> {
    const { shardMap, sendCommand, shardsPerNodeMax } = this.#deps;
    // An automatic split also carries the end key that the shard had at the request, and the limit that it exceeded.
    const splitOrigin = (from: number) =>
      autoSplit && {
        end: base64ToLatin1Key(autoSplit.end),
        origin: { from, by: autoSplit.by, limit: autoSplit.limit },
      };
    if (!this.#deps.isSharded()) {
      const cause = splitOrigin(META_GROUP) ?? { firstSplitKey: key };
      // Splitting at the empty key gives all user keys to the first shard.
      sendCommand({ type: 'split', group: META_GROUP, id: FIRST_SHARD, key: '', ...cause });
      return false;
    }
    const shard = shardMap.shardOf(key);
    if (shard === undefined || shard.start === key) return shard?.leader !== undefined;
    // A command cannot be withdrawn, so the shards that earlier ones will add count towards the limit.
    const capacityError = checkShardLimit(
      shard,
      [...shardMap.shards, ...this.#parentsOfSentSplits(key)],
      shardsPerNodeMax,
    );
    if (capacityError !== undefined)
      throw new EraftError('ERAFT_BAD_REQUEST', `cannot split the shard: ${capacityError}`);
    const childGroupId = await this.#childGroupId(shard, pending.sentSplit?.childGroupId);
    pending.sentSplit = { childGroupId, key };
    sendCommand({ type: 'split', group: shard.group, id: childGroupId, key, ...splitOrigin(shard.group) });
    // Most splits need not be stored: they take milliseconds, and a waiting caller retries with the next controller.
    const mayOutlastCaller = shard.leader === undefined || !pending.isCallerWaiting();
    if (autoSplit === undefined && mayOutlastCaller) await this.#storeSplit(childGroupId, key);
    return false;
  }

  /** Returns the parent of each split that was sent and has not happened yet, except of a split at `ownKey`. */
  #parentsOfSentSplits(ownKey: string): ShardDescriptor[] {
    const keys = new Set([...this.#queue].flatMap(({ sentSplit }) => sentSplit?.key ?? []));
    return [...keys].flatMap((key) => {
      const parent = this.#deps.shardMap.shardOf(key);
      return parent === undefined || parent.start === key || key === ownKey ? [] : parent;
    });
  }

  /**
   * Returns the id for a shard that is split off `parent`. It must exceed the parent's, because nodes rely on that
   * order to tell which splits they may still apply (`ReplicaLifecycle`). The id of an earlier attempt is too low if a
   * later split has since moved the key to a newer shard.
   */
  async #childGroupId(parent: ShardDescriptor, earlierId?: number): Promise<number> {
    if (earlierId !== undefined && earlierId > parent.group) return earlierId;
    return FIRST_SHARD + (await this.#deps.systemKeys.incrementCounter(GROUP_COUNTER_KEY));
  }

  async #storeSplit(childGroupId: number, key: string): Promise<void> {
    const { pendingSplits } = this.#deps.overrides;
    const { entries } = pendingSplits;
    if (entries.some(([, storedKey]) => storedKey === key)) return;
    if (entries.length >= PENDING_REQUESTS_MAX)
      throw new EraftError(
        'ERAFT_OVERLOADED',
        `too many unfinished splits (limit ${PENDING_REQUESTS_MAX}). Retry later`,
      );
    await pendingSplits.set(childGroupId, key);
  }

  /** Pins the shard to the nodes `to`. Returns true once it has moved there. */
  async #pinShard({ group, nodes, learners, leader }: ShardDescriptor, to: readonly number[]): Promise<boolean> {
    const targetNodes = [...new Set(to)].sort((a, b) => a - b);
    if (await this.#deps.overrides.pinnedNodes.set(group, targetNodes)) this.#deps.moves.cancel(group);
    return (
      learners.length === 0 && areSameNodes(nodes, targetNodes) && (leader === undefined || nodes.includes(leader))
    );
  }

  /** Makes `node` the shard's preferred leader. Returns true once it leads. */
  async #setPreferredLeader({ group, leader }: ShardDescriptor, node: number): Promise<boolean> {
    await this.#deps.overrides.preferredLeaders.set(group, node);
    return leader === node;
  }
}

/** Returns whether `later` conflicts with `earlier`. Both requests must concern the same shard. */
function supersedes(later: PlacementRequest, earlier: PlacementRequest): boolean {
  if (later.type === 'release') return earlier.type !== 'release';
  if (later.type === 'move') return earlier.type === 'move' && !areSameNodes(earlier.nodes, later.nodes);
  return later.type === 'lead' && earlier.type === 'lead' && earlier.node !== later.node;
}
