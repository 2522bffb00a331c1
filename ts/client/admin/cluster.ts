// The `Cluster` API: administers a cluster's nodes, shards, settings, backups and consistency checks, and reads its
// event log. In this API, a node's role (voter or learner) is its role in the meta group.

import { sendBackupControl, validateBackupOptions } from '../../backup/client.js';
import type { BackupControlRequest } from '../../backup/proto/control.js';
import { type Bytes, copyBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { wrongType } from '../../base/known-options.js';
import type { ShardCheck } from '../../proto/consistency.js';
import { type BackupOptions, type BackupStatus, LAST_POINT_MS } from '../../proto/continuous-backup.js';
import {
  COST_BUDGET_MAX,
  COST_BUDGET_MIN,
  type CostBudgets,
  effectiveCostBudgets,
  pickCostBudgets,
} from '../../proto/cost-budgets.js';
import {
  type ClusterEvent,
  decodeEventsReply,
  EVENT_TYPES,
  EVENTS_LIMIT,
  type EventFilter,
  ringOf,
} from '../../proto/events.js';
import { FRAME, META_GROUP } from '../../proto/frame.js';
import { VOTERS_MAX } from '../../proto/group-conf.js';
import { encodeJson } from '../../proto/json-frames.js';
import {
  decodeMembersReply,
  encodeMembersRequest,
  type MembershipChange,
  type MembersReply,
  type MembersRequest,
  type NodeInfo,
} from '../../proto/members.js';
import { decodeShardLayout, encodePlacementRequest, type PlacementRequest } from '../../proto/placement.js';
import { READ_LEASE_MS_MAX, READ_LEASE_MS_MIN } from '../../proto/read-lease-setting.js';
import {
  effectiveSplitLimits,
  isSplitLimit,
  pickSplitLimits,
  SPLIT_LIMITS_MIN,
  type SplitLimits,
} from '../../proto/splitting.js';
import type { CallOptions } from '../key-value.js';
import {
  assertOptionsObject,
  CALL_OPTION_NAMES,
  validateFlag,
  validateInteger,
  validateOptionNames,
} from '../options.js';
import { validateKey } from '../size-errors.js';
import { checkShards, type Rebuild, rebuildReplica } from './consistency.js';
import { layoutFromWire, type ShardLayout } from './placement.js';
import { type AdminRequests, awaitAdminChange } from './requests.js';

export type { ReplicaCheck, ShardCheck } from '../../proto/consistency.js';
export type { ClusterEvent, EventFilter } from '../../proto/events.js';
export type { Decommission } from '../../proto/group-conf.js';
export type { NodeInfo } from '../../proto/members.js';
export type { ShardOrigin, SplitLimits } from '../../proto/splitting.js';
export type { Rebuild } from './consistency.js';
export type { ShardInfo, ShardLayout } from './placement.js';

/** Options for {@link Cluster.lead}. */
export type LeadOptions = CallOptions & {
  /**
   * If set, the node becomes the preferred leader of this shard. If omitted, it becomes the leader of the meta group.
   */
  readonly shard?: number | undefined;
};

/** Options for a change that may reduce fault tolerance. */
export type ChangeOptions = CallOptions & {
  /**
   * Makes the change even if the cluster or a shard then survives fewer node failures, or no longer survives the loss
   * of a machine or a zone. Otherwise such a change is rejected with `ERAFT_NEEDS_FORCE`. Default: false.
   */
  readonly force?: boolean | undefined;
};

/**
 * Administers a cluster: its nodes, and the placement of its shards. Available as `store.cluster` and `client.cluster`.
 *
 * Unless noted otherwise, a call that makes a change resolves once the change has taken effect, and returns the
 * resulting nodes or shards. A change is not cancelled when the call times out or is aborted: the error's `outcome` is
 * then `unknown`, and the change may still complete. Repeating a change that has already been made is harmless.
 *
 * A change that would reduce fault tolerance rejects with `ERAFT_NEEDS_FORCE`; see {@link ChangeOptions}.
 *
 * With access control enabled, listing requires the `monitor` right and changes require `admin`; otherwise the call
 * rejects with `ERAFT_FORBIDDEN`.
 */
export interface Cluster {
  /**
   * Lists the nodes of the cluster.
   *
   * @returns Each node with its id, role and addresses, and whether it is connected.
   * @throws {@link EraftError} `ERAFT_UNAVAILABLE` or `ERAFT_READ_TIMEOUT` if there is no response within `timeoutMs`.
   * @example
   * for (const { id, role } of await client.cluster.nodes()) console.log(id, role);
   */
  nodes(options?: CallOptions): Promise<readonly NodeInfo[]>;
  /**
   * Removes a node from the cluster, after moving its shards to other nodes. The node's id can never be used again.
   * The node is *decommissioning* until then, also if this call times out or the leader changes; see `cancelRemoval`.
   *
   * @param node - The id of the node to remove.
   * @param options.timeoutMs - Should allow for copying the node's data.
   * @returns The remaining nodes.
   * @throws {@link EraftError} `ERAFT_TIMEOUT` if the removal does not finish in time, or `ERAFT_BAD_REQUEST` if
   *   it is cancelled or would leave no quorum.
   * @example
   * await client.cluster.remove(3, { timeoutMs: 600_000 });
   */
  remove(node: number, options?: ChangeOptions): Promise<readonly NodeInfo[]>;
  /**
   * Replaces one node with another, as soon as the replacement has received all data.
   * Like `remove`, it continues after a timeout.
   *
   * @param node - The id of the node to remove.
   * @param by - The id of the replacement, which must already have joined the cluster.
   * @param options.timeoutMs - Should allow for copying the node's data.
   * @returns The nodes after the replacement.
   * @throws {@link EraftError} `ERAFT_TIMEOUT` if the replacement does not finish in time. It may still complete.
   * @example
   * await client.cluster.replace(3, 4, { timeoutMs: 600_000 });
   */
  replace(node: number, by: number, options?: ChangeOptions): Promise<readonly NodeInfo[]>;
  /**
   * Cancels the removal or replacement of a node, which then receives shards again. Does nothing if the node is not
   * decommissioning.
   *
   * @param node - The id of the node to keep.
   * @returns The nodes after the change.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the node has already been removed.
   * @example
   * await client.cluster.cancelRemoval(3);
   */
  cancelRemoval(node: number, options?: CallOptions): Promise<readonly NodeInfo[]>;
  /**
   * Transfers leadership of the meta group, which stores the cluster's metadata, to a node. The node leads until it
   * stops or is partitioned away. If the cluster has several shards, each of them keeps its own leader.
   *
   * @param node - The id of the new leader.
   * @param options.shard - Makes `node` the preferred leader of this shard instead. The node then leads the shard
   *   whenever it is healthy, until `release` is called or the shard has to move off the node.
   * @returns The nodes after the transfer.
   * @throws {@link EraftError} `ERAFT_TIMEOUT` if the transfer does not finish in time. It may still complete.
   * @example
   * await client.cluster.lead(2);
   * await client.cluster.lead(4, { shard: 7 });
   */
  lead(node: number, options?: LeadOptions): Promise<readonly NodeInfo[]>;
  /**
   * Sets the target number of voting nodes. While there are fewer voters, nodes that have joined are promoted
   * automatically.
   *
   * @param count - An odd number from 1 to 31. A new cluster uses 3, or its number of initial nodes if that is higher.
   * @returns The nodes after the change.
   * @throws `RangeError` if `count` is even or out of range.
   * @example
   * await client.cluster.setVoters(5);
   */
  setVoters(count: number, options?: CallOptions): Promise<readonly NodeInfo[]>;
  /**
   * Returns the shards in key order, with the nodes and the leader of each.
   *
   * @param options.at - The number of an earlier layout to return instead. The last 1,000 are kept.
   * @throws {@link EraftError} `ERAFT_UNAVAILABLE` or `ERAFT_READ_TIMEOUT` if there is no response within `timeoutMs`.
   * @example
   * const { shards } = await client.cluster.shards();
   * for (const { id, nodes, leader } of shards) console.log(id, nodes, leader);
   */
  shards(options?: CallOptions & { readonly at?: number | undefined }): Promise<ShardLayout>;
  /**
   * Splits the shard that contains `key` in two. Shards cannot be merged again.
   *
   * The new shard has the default number of replicas. That is three after the first split, even if more nodes vote,
   * until you call `setReplicas`.
   *
   * @param key - The first key of the new shard; 1 to 4,096 bytes.
   * @param options.force - Needed if the split reduces fault tolerance, as the first split of five voters does, or if
   *   it divides the keys of a job queue of BullMQ, Bull or RQ.
   * @returns The layout after the split.
   * @throws {@link EraftError} `ERAFT_KEY_EMPTY` or `ERAFT_KEY_TOO_LARGE` if the key has an invalid length.
   * @example
   * await client.cluster.split('m');
   */
  split(key: Bytes, options?: ChangeOptions): Promise<ShardLayout>;
  /**
   * Moves a shard to exactly the given nodes, and pins it there until `release` is called or one of the nodes is
   * removed. The shard stays available during the move.
   *
   * @param shard - The shard's id.
   * @param nodes - The ids of 1 to 31 nodes. With a single node, the shard is not replicated.
   * @param options.timeoutMs - Should allow for copying the shard's data.
   * @returns The layout after the move.
   * @throws {@link EraftError} `ERAFT_TIMEOUT` if the move does not finish in time (it may still complete), or
   *   `ERAFT_BAD_REQUEST` if a later `move` supersedes it.
   * @example
   * await client.cluster.move(7, [2, 4, 5], { timeoutMs: 600_000 });
   */
  move(shard: number, nodes: readonly number[], options?: ChangeOptions): Promise<ShardLayout>;
  /**
   * Clears the placement overrides that `move` and `lead` have set for a shard, so that the cluster chooses its nodes
   * and its leader again.
   *
   * @param shard - The shard's id.
   * @returns The layout after the change.
   * @example
   * await client.cluster.release(7);
   */
  release(shard: number, options?: ChangeOptions): Promise<ShardLayout>;
  /**
   * Sets the number of replicas per shard. Resolves when the setting is stored; replicas are added or removed
   * afterwards.
   *
   * @param count - An odd number from 1 to 31. A new cluster uses 3.
   * @returns The current layout.
   * @throws `RangeError` if `count` is even or out of range.
   * @example
   * await client.cluster.setReplicas(5);
   */
  setReplicas(count: number, options?: ChangeOptions): Promise<ShardLayout>;
  /**
   * Sets the thresholds above which a shard splits automatically. An omitted threshold is left unchanged, and `null`
   * disables it.
   *
   * @param limits.size - In bytes; at least 1 MiB. A new cluster uses 8 GiB.
   * @param limits.load - In operations per second; at least 100. A new cluster uses 50,000.
   * @returns Both thresholds after the change.
   * @throws `RangeError` if a threshold is out of range.
   * @example
   * await client.cluster.setSplitLimits({ size: 2 ** 30, load: null });
   */
  setSplitLimits(limits: Partial<SplitLimits>, options?: CallOptions): Promise<SplitLimits>;
  /**
   * Sets how much work one Redis command, script or transaction may do. A shard serves nothing else meanwhile, and
   * 1 GiB takes about two seconds. An omitted budget is left unchanged.
   *
   * @param budgets - In bytes, from 16 MiB to 4 GiB, rounded down to whole MiB. A new cluster uses 1 GiB, and 64 MiB
   *   for restricted users.
   * @returns Both budgets after the change.
   * @throws `RangeError` if a budget is out of range.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if `restricted` is higher than the other budget.
   * @example
   * await client.cluster.setCostBudgets({ restricted: 256 * 2 ** 20 });
   */
  setCostBudgets(budgets: Partial<CostBudgets>, options?: CallOptions): Promise<CostBudgets>;
  /**
   * Sets the duration of read leases, or turns them off. A replica that holds a lease answers linearizable reads
   * locally. In return, writes wait for every holder, and a failed node can delay them by one lease. Resolves when the
   * cluster has recorded the setting, which `status` reports. Each shard adopts it when it is next used.
   *
   * Leases assume that each node's clock runs at least 80 % as fast as any other's. A paused or migrated virtual
   * machine whose clock stops violates this, and may serve stale reads. See docs/how-to/operate/read-leases.md.
   *
   * @param ms - From 50 to 2,000 milliseconds; 500 is recommended. `null` turns leases off, as in a new cluster.
   * @throws `RangeError` if `ms` is out of range.
   * @example
   * await client.cluster.setReadLease(500);
   */
  setReadLease(ms: number | null, options?: CallOptions): Promise<void>;
  /**
   * Turns continuous backup on or off, for the whole cluster. The leader then uploads periodic full backups, and a
   * restore point every few seconds. Resolves when the leader has written to the target and the cluster has recorded
   * the setting; `backupStatus` shows when the first point is complete. See docs/how-to/operate/continuous-backup.md.
   *
   * @param backup - Options that are left out keep their values. `null` turns backup off, and leaves the files. It
   *   first waits up to five seconds for a last restore point, and at most half of `timeoutMs`.
   * @returns `lastPointError` if backup was turned off although that point could not be made.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the leader cannot use the target, if it holds the backups of
   *   another cluster, or if it has earlier backups of an unknown retention and `retentionMs` is left out. The
   *   setting is then unchanged.
   * @example
   * await client.cluster.setBackup({ target: 's3://backups/production', retentionMs: 30 * 86_400_000 });
   */
  setBackup(backup: BackupOptions | null, options?: CallOptions): Promise<{ readonly lastPointError?: EraftError }>;
  /**
   * Makes continuous backup upload a restore point now, and waits until it can be restored. The point has every write
   * that was acknowledged before this call.
   *
   * @param options.full - Also uploads a full backup of the point, which starts a new chain.
   * @param options.timeoutMs - The deadline of the whole call. Without it, the call waits while the leader responds.
   * @returns The Unix time of the point in milliseconds, for `eraft restore --at`.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if continuous backup is off, or `ERAFT_IO` if the upload fails.
   * @example
   * const { timeMs } = await client.cluster.backupNow(); // before a migration
   */
  backupNow(options?: CallOptions & { readonly full?: boolean | undefined }): Promise<{ readonly timeMs: number }>;
  /**
   * Reports what continuous backup can restore, and why it is failing if it is.
   *
   * @returns Null if continuous backup is off.
   * @example
   * const status = await client.cluster.backupStatus();
   * console.log(status?.ageMs, status?.problem);
   */
  backupStatus(options?: CallOptions): Promise<BackupStatus | null>;
  /**
   * Compares the replicas of every shard, and of the meta group, while the cluster keeps serving. Each replica hashes
   * its whole state at the same log index. A replica that disagrees with a quorum serves nothing from then on, until a
   * check finds that it agrees again; see `rebuild`.
   *
   * The cluster also runs this check in the background. This call is much faster, and uses up to half a core on each
   * node. It stops if it is aborted.
   *
   * @param options.shard - Checks only this shard.
   * @param options.timeoutMs - The deadline of the whole check. Without it, the call waits while the nodes respond.
   * @returns One result for each shard. A mismatch or an unavailable shard is a result, not an error.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the shard does not exist.
   * @example
   * for (const { shard, outcome, diverged } of await client.cluster.check()) console.log(shard, outcome, diverged);
   */
  check(options?: CallOptions & { readonly shard?: number | undefined }): Promise<readonly ShardCheck[]>;
  /**
   * Rebuilds a diverged replica: saves its data to a file on its node, replaces it with the data of the shard's leader,
   * and checks the shard again. A replica that has not diverged is left as it is. The shard stays available, but the
   * replica acknowledges no writes while it receives the data. The cluster repeats a valid request until it succeeds,
   * even if this call fails or is aborted.
   *
   * @param shard - The shard's id; 1 for a cluster that has never been split.
   * @param node - The id of the node that has the replica.
   * @param options.from - The id of the node whose data you trust. It must lead the shard when you call this.
   *   Without it, a check must first show that another replica has the same data as the leader.
   * @param options.timeoutMs - The deadline of the whole rebuild. Without it, the call waits while the nodes respond.
   * @returns The file with the old data, and the result of the check.
   * @throws {@link EraftError} `ERAFT_BAD_REQUEST` if the node has no such replica or is unreachable, the old data
   *   cannot be saved, the shard has no quorum without the replica, or the leader is neither confirmed nor `from`.
   * @example
   * const { archive, check } = await client.cluster.rebuild(7, 3);
   */
  rebuild(
    shard: number,
    node: number,
    options?: CallOptions & { readonly from?: number | undefined },
  ): Promise<Rebuild>;

  /**
   * Reads the event log, newest first: elections, crashes, changes of nodes, shards and settings, backups, range
   * deletions and flushes. The cluster keeps the last 100 events of each type. An event appears after about a second,
   * once there is a quorum. Reading needs no quorum.
   *
   * @throws RangeError if `limit`, `before` or `type` is invalid.
   * @throws {@link EraftError} `ERAFT_FORBIDDEN` if the user may not see the state of the cluster.
   * @example
   * for (const { user, message } of await client.cluster.events({ type: 'range-deletion' }))
   *   console.log(user, message);
   */
  events(options?: CallOptions & EventFilter): Promise<readonly ClusterEvent[]>;

  /** @internal */
  join: ClusterAdmin['join'];
  /** @internal */
  controlBackup: ClusterAdmin['controlBackup'];
}

/** Implements {@link Cluster}. Membership requests also carry most settings, and the status of the backup. */
export class ClusterAdmin implements Cluster {
  readonly #requests: AdminRequests;

  constructor(requests: AdminRequests) {
    this.#requests = requests;
  }

  async nodes(options?: CallOptions): Promise<readonly NodeInfo[]> {
    return (await this.#sendMembersRequest('the request to list nodes', { type: 'list' }, options)).nodes;
  }

  async events(options?: CallOptions & EventFilter): Promise<readonly ClusterEvent[]> {
    validateOptionNames('events', options, ['limit', 'before', 'type', ...CALL_OPTION_NAMES]);
    const { limit = EVENTS_LIMIT.default, before, type, ...callOptions } = options ?? {};
    if (validatePositiveInteger(limit, 'limit') > EVENTS_LIMIT.max)
      throw new RangeError(`limit must be at most ${EVENTS_LIMIT.max}, got ${limit}`);
    if (before !== undefined) validatePositiveInteger(before, 'before');
    if (type !== undefined && (typeof type !== 'string' || ringOf(type) < 0))
      throw new RangeError(`type must be one of ${EVENT_TYPES.join(', ')}`);
    const frame = encodeJson({ limit, before, type }, FRAME.events, META_GROUP, /* requestId */ 0);
    const { send } = this.#requests.begin(callOptions);
    return (await send('the request to list events', FRAME.events, FRAME.eventsReply, frame, decodeEventsReply)).events;
  }

  async remove(node: number, options?: ChangeOptions): Promise<readonly NodeInfo[]> {
    const { force, ...callOptions } = validateChangeOptions('remove', options);
    return await this.#changeMembers({ type: 'remove', id: validatePositiveInteger(node, 'node'), force }, callOptions);
  }

  async replace(node: number, by: number, options?: ChangeOptions): Promise<readonly NodeInfo[]> {
    const { force, ...callOptions } = validateChangeOptions('replace', options);
    return await this.#changeMembers(
      { type: 'replace', id: validatePositiveInteger(node, 'node'), by: validatePositiveInteger(by, 'by'), force },
      callOptions,
    );
  }

  async cancelRemoval(node: number, options?: CallOptions): Promise<readonly NodeInfo[]> {
    return await this.#changeMembers({ type: 'cancelRemoval', id: validatePositiveInteger(node, 'node') }, options);
  }

  async lead(node: number, options?: LeadOptions): Promise<readonly NodeInfo[]> {
    validateOptionNames('lead', options, ['shard', ...CALL_OPTION_NAMES]);
    const { shard, ...callOptions } = options ?? {};
    if (shard === undefined)
      return await this.#changeMembers({ type: 'lead', id: validatePositiveInteger(node, 'node') }, callOptions);
    await this.#changePlacement(
      { type: 'lead', shard: validatePositiveInteger(shard, 'shard'), node: validatePositiveInteger(node, 'node') },
      callOptions,
    );
    // The change has been made, so an error while listing the nodes must not say that it was not applied.
    // `awaitAdminChange` gets no options, because it would take an already aborted signal to mean that nothing was
    // sent.
    return await awaitAdminChange(this.nodes(callOptions), undefined);
  }

  async setVoters(count: number, options?: CallOptions): Promise<readonly NodeInfo[]> {
    return await this.#changeMembers({ type: 'voters', count: validateOddCount(count) }, options);
  }

  /** Asks the cluster to add a new node, as a learner. */
  async join(
    joiningNode: Omit<MembershipChange & { readonly type: 'join' }, 'type'>,
    options?: CallOptions,
  ): Promise<MembersReply> {
    return await this.#sendMembersRequest('the join request', { type: 'join', ...joiningNode }, options);
  }

  async shards(options?: CallOptions & { readonly at?: number | undefined }): Promise<ShardLayout> {
    validateOptionNames('shards', options, ['at', ...CALL_OPTION_NAMES]);
    const { at, ...callOptions } = options ?? {};
    return await this.#sendPlacementRequest(
      'the request to list shards',
      { type: 'shards', at: at === undefined ? at : validatePositiveInteger(at, 'at') },
      callOptions,
    );
  }

  async split(key: Bytes, options?: ChangeOptions): Promise<ShardLayout> {
    validateKey(key);
    const { force, ...callOptions } = validateChangeOptions('split', options);
    const base64Key = Buffer.from(copyBytes(key)).toString('base64');
    return await this.#changePlacement({ type: 'split', key: base64Key, force }, callOptions);
  }

  async move(shard: number, nodes: readonly number[], options?: ChangeOptions): Promise<ShardLayout> {
    if (!Array.isArray(nodes)) throw wrongType('nodes', 'an array of node ids', nodes);
    const targetNodes = [...new Set(nodes.map((node: number) => validatePositiveInteger(node, 'node')))];
    if (targetNodes.length === 0 || targetNodes.length > VOTERS_MAX)
      throw new RangeError(`a shard must have 1 to ${VOTERS_MAX} nodes, got ${targetNodes.length}`);
    const { force, ...callOptions } = validateChangeOptions('move', options);
    return await this.#changePlacement(
      { type: 'move', shard: validatePositiveInteger(shard, 'shard'), nodes: targetNodes, force },
      callOptions,
    );
  }

  async release(shard: number, options?: ChangeOptions): Promise<ShardLayout> {
    const { force, ...callOptions } = validateChangeOptions('release', options);
    return await this.#changePlacement(
      { type: 'release', shard: validatePositiveInteger(shard, 'shard'), force },
      callOptions,
    );
  }

  async setReplicas(count: number, options?: ChangeOptions): Promise<ShardLayout> {
    const { force, ...callOptions } = validateChangeOptions('setReplicas', options);
    return await this.#changePlacement({ type: 'replicas', count: validateOddCount(count), force }, callOptions);
  }

  async setSplitLimits(limits: Partial<SplitLimits>, options?: CallOptions): Promise<SplitLimits> {
    const request = this.#sendMembersRequest(
      'the request to change the split limits',
      { type: 'limits', ...validateSplitLimits(limits) },
      options,
    );
    // The reply has only the limits that an operator has set. `effectiveSplitLimits` fills in the defaults of the
    // others.
    return effectiveSplitLimits((await awaitAdminChange(request, options)).splitLimits);
  }

  async setCostBudgets(budgets: Partial<CostBudgets>, options?: CallOptions): Promise<CostBudgets> {
    assertOptionsObject(budgets);
    validateOptionNames('setCostBudgets', budgets, ['unrestricted', 'restricted']);
    for (const [name, bytes] of Object.entries(budgets))
      if (bytes !== undefined) validateInteger(bytes, name, COST_BUDGET_MIN, COST_BUDGET_MAX);
    const change = { type: 'costBudgets', ...pickCostBudgets(budgets) } as const;
    const request = this.#sendMembersRequest('the request to change the cost budgets', change, options);
    return effectiveCostBudgets((await awaitAdminChange(request, options)).costBudgets);
  }

  async setReadLease(ms: number | null, options?: CallOptions): Promise<void> {
    if (ms !== null) validateInteger(ms, 'ms', READ_LEASE_MS_MIN, READ_LEASE_MS_MAX);
    const change = { type: 'readLease', ms: ms ?? 0 } as const;
    await awaitAdminChange(this.#sendMembersRequest('the request to change read leases', change, options), options);
  }

  async setBackup(backup: BackupOptions | null, options?: CallOptions): ReturnType<Cluster['setBackup']> {
    const change = { type: 'backup', setting: backup === null ? undefined : validateBackupOptions(backup) } as const;
    const lastPointError = backup === null ? await this.#requestLastPoint(options) : undefined;
    await awaitAdminChange(this.#sendMembersRequest('the request to configure backup', change, options), options);
    return lastPointError === undefined ? {} : { lastPointError };
  }

  /** Returns the error instead of throwing it, because a failing target must not keep backup from being turned off. */
  async #requestLastPoint(options: CallOptions | undefined): Promise<EraftError | undefined> {
    const timeoutMs = Math.min(LAST_POINT_MS, Math.ceil((options?.timeoutMs ?? Number.POSITIVE_INFINITY) / 2));
    try {
      await this.backupNow({ ...options, timeoutMs });
      return undefined;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      const isAlreadyOff = error.code === 'ERAFT_BAD_REQUEST';
      return isAlreadyOff ? undefined : error;
    }
  }

  async backupNow(options?: Parameters<Cluster['backupNow']>[0]): Promise<{ readonly timeMs: number }> {
    validateOptionNames('backupNow', options, ['full', ...CALL_OPTION_NAMES]);
    const { full, ...callOptions } = options ?? {};
    const isFull = validateFlag(full, 'full');
    const request = { type: 'point', id: this.#requests.randomJobId(), isFull, isPoll: false } as const;
    return { timeMs: await sendBackupControl(this.#requests.begin(callOptions), request) };
  }

  /** Sends a request of `eraft restore` or `eraft import`. */
  async controlBackup(request: BackupControlRequest, shard?: number): Promise<void> {
    await sendBackupControl(this.#requests.begin(undefined), request, shard);
  }

  async backupStatus(options?: CallOptions): Promise<BackupStatus | null> {
    const reply = await this.#sendMembersRequest('the request for the backup status', { type: 'list' }, options);
    return reply.backupStatus ?? null;
  }

  async check(options?: Parameters<Cluster['check']>[0]): Promise<readonly ShardCheck[]> {
    validateOptionNames('check', options, ['shard', ...CALL_OPTION_NAMES]);
    const { shard, ...callOptions } = options ?? {};
    if (shard !== undefined) validatePositiveInteger(shard, 'shard');
    return await checkShards(this.#requests, shard, callOptions);
  }

  async rebuild(shard: number, node: number, options?: Parameters<Cluster['rebuild']>[2]): Promise<Rebuild> {
    validateOptionNames('rebuild', options, ['from', ...CALL_OPTION_NAMES]);
    const { from, ...callOptions } = options ?? {};
    if (from !== undefined) validatePositiveInteger(from, 'from');
    const replica = { shard: validatePositiveInteger(shard, 'shard'), node: validatePositiveInteger(node, 'node') };
    return await awaitAdminChange(rebuildReplica(this.#requests, { ...replica, from }, callOptions), callOptions);
  }

  async #changeMembers(request: MembersRequest, options: CallOptions | undefined): Promise<readonly NodeInfo[]> {
    return (await awaitAdminChange(this.#sendMembersRequest('the membership change', request, options), options)).nodes;
  }

  async #changePlacement(request: PlacementRequest, options: CallOptions | undefined): Promise<ShardLayout> {
    return await awaitAdminChange(this.#sendPlacementRequest('the placement change', request, options), options);
  }

  #sendMembersRequest(
    description: string,
    request: MembersRequest,
    options: CallOptions | undefined,
  ): Promise<MembersReply> {
    const frame = encodeMembersRequest(request);
    return this.#requests
      .begin(options)
      .send(description, FRAME.members, FRAME.membersReply, frame, decodeMembersReply);
  }

  #sendPlacementRequest(
    description: string,
    request: PlacementRequest,
    options: CallOptions | undefined,
  ): Promise<ShardLayout> {
    const decode = (body: Uint8Array): ShardLayout => layoutFromWire(decodeShardLayout(body));
    const frame = encodePlacementRequest(request);
    return this.#requests.begin(options).send(description, FRAME.placement, FRAME.shardLayout, frame, decode);
  }
}

function validateChangeOptions(method: string, options: ChangeOptions | undefined): ChangeOptions {
  validateOptionNames(method, options, ['force', ...CALL_OPTION_NAMES]);
  validateFlag(options?.force, 'force');
  return options ?? {};
}

function validatePositiveInteger(value: number, name: string): number {
  validateInteger(value, name, /* min */ 1);
  return value;
}

function validateSplitLimits(limits: Partial<SplitLimits>): Partial<SplitLimits> {
  if (typeof limits !== 'object' || limits === null) throw wrongType('limits', 'an object with size or load', limits);
  for (const [limitName, limit = null] of Object.entries(limits)) {
    if (limitName !== 'size' && limitName !== 'load')
      throw new TypeError(`unknown split limit ${limitName}: expected size or load`);
    if (limit !== null && !(isSplitLimit(limit) && limit >= SPLIT_LIMITS_MIN[limitName]))
      throw new RangeError(
        `${limitName} must be null or an integer from ${SPLIT_LIMITS_MIN[limitName]} to 2^50, got ${limit}`,
      );
  }
  return pickSplitLimits(limits);
}

function validateOddCount(count: number): number {
  validateInteger(count, 'count', /* min */ 1);
  if (count % 2 === 1 && count <= VOTERS_MAX) return count;
  const reason = 'an even count does not tolerate more failures than the odd count below it';
  throw new RangeError(`count must be an odd number up to ${VOTERS_MAX}, got ${count}: ${reason}`);
}
