import { EraftError } from '../../base/errors.js';
import { contains, type KeyRange, toLatin1Range } from '../../base/key-range.js';
import { mayVote } from '../../base/labels.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { NodeLimits } from '../../multiraft/options.js';
import { sizeSplitLimit } from '../../placement/split-rules.js';
import { FRAME, META_GROUP } from '../../proto/frame.js';
import { isDecommissioning } from '../../proto/group-conf.js';
import { DEFAULT_REPLICATION_FACTOR, encodePlacementRequest } from '../../proto/placement.js';
import {
  type BlockedSplit,
  type ExceededLimit,
  effectiveSplitLimits,
  type SplitLimits,
} from '../../proto/splitting.js';
import type { GroupRange } from '../../storage/index.js';
import type { InternalClient } from '../internal-client.js';
import type { LocalShard } from '../shard.js';
import { LOAD_PERIODS, LoadSplitCheck } from './by-load.js';
import { SizeSplitCheck, type SizeSplitCheckDeps } from './by-size.js';
import type { PrefixLookup, SplitDecision, SplitRule } from './split-key.js';

/**
 * While the placement controller rejects a split by size, `scanSize` skips the scan. Once in this many retries it scans
 * anyway, to notice if the shard has shrunk and no longer needs a split.
 */
const RETRIES_PER_RESCAN = 100;

export interface ShardSplitMonitorDeps extends SizeSplitCheckDeps {
  readonly cluster: ClusterView;
  readonly limits: NodeLimits;
  readonly client: InternalClient;
  readonly splitRule: SplitRule;
}

/**
 * Tracks the size and load of one shard on its leader, and requests splits from the placement controller. A monitor is
 * valid for one term, one key range and one set of split limits.
 */
export class ShardSplitMonitor {
  readonly #deps: ShardSplitMonitorDeps;
  readonly #shard: LocalShard;
  readonly #range: KeyRange<string>;
  readonly #term: number;
  readonly #limits: SplitLimits;
  readonly #prefixOf: PrefixLookup;
  readonly #loadCheck: LoadSplitCheck;
  readonly #sizeCheck: SizeSplitCheck | null;
  /** For each limit (size or load) that the shard exceeds, the reason why it has not been split. */
  readonly #blockedSplits = new Map<ExceededLimit['by'], BlockedSplit>();
  /**
   * The time of the last attempt to split by size. Null if there was none, or if it found the shard within the limit.
   */
  #lastSizeAttemptAt: number | null = null;
  #sizeRetryCount = 0;

  constructor(deps: ShardSplitMonitorDeps, shard: LocalShard, { start, end }: GroupRange) {
    const { replica, meter } = shard;
    this.#deps = deps;
    this.#shard = shard;
    this.#range = toLatin1Range({ first: start, end });
    this.#term = replica.term;
    this.#limits = currentLimits(deps.cluster, replica.groupId);
    const range = { group: replica.groupId, ...this.#range };
    this.#prefixOf = (key) => deps.splitRule.findIndivisiblePrefix(deps.client, range, key);
    this.#loadCheck = new LoadSplitCheck(meter, (key) => contains(range, key), deps.clock.now());
    this.#sizeCheck =
      this.#limits.size === null ? null : new SizeSplitCheck(deps, replica.groupId, meter, this.#limits.size);
  }

  get isValid(): boolean {
    const { cluster } = this.#deps;
    const { isEstablishedLeader, isStopped, term, groupId } = this.#shard.replica;
    const { size, load } = currentLimits(cluster, groupId);
    const descriptor = cluster.shardMap.find(groupId);
    const isUnchanged =
      descriptor?.end === this.#range.end &&
      !descriptor.system &&
      size === this.#limits.size &&
      load === this.#limits.load;
    return isUnchanged && isEstablishedLeader && !isStopped && term === this.#term;
  }

  get blockedSplits(): Iterable<BlockedSplit> {
    return this.#blockedSplits.values();
  }

  async checkLoad(now: number): Promise<void> {
    const limit = this.#limits.load;
    if (limit === null || now - this.#loadCheck.periodStart < this.#periodMs) return;
    await this.#applyDecision({ by: 'load', limit }, await this.#loadCheck.endPeriod(now, limit, this.#prefixOf));
  }

  /** Records `estimate`, the shard's approximate size in bytes, and returns whether `scanSize` should run. */
  checkSize(now: number, estimate: number): boolean {
    const sizeState = this.#sizeCheck?.checkEstimate(estimate);
    if (sizeState === 'small') this.#blockedSplits.delete('size');
    return (
      sizeState === 'scanDue' && (this.#lastSizeAttemptAt === null || now - this.#lastSizeAttemptAt >= this.#periodMs)
    );
  }

  /**
   * Measures the shard, and requests a split if it is too large. The scan may take minutes, so a retry first checks
   * whether the controller would allow a split now.
   */
  async scanSize(): Promise<void> {
    const limit = this.#limits.size;
    if (this.#sizeCheck === null || limit === null || !this.isValid) return;
    const exceededLimit = { by: 'size', limit } as const;
    const isRetry = this.#lastSizeAttemptAt !== null;
    if (isRetry) this.#sizeRetryCount++;
    const asksFirst = isRetry && this.#sizeRetryCount % RETRIES_PER_RESCAN !== 0;
    // Why the controller would reject a split. Undefined if it would allow one, or was not asked.
    const reason = asksFirst ? await this.#askController(exceededLimit) : undefined;
    // Set before the scan, so that a failed scan also delays the retry.
    this.#lastSizeAttemptAt = this.#deps.clock.now();
    // Report the rejection only if an earlier scan has shown that the shard is too large.
    if (reason !== undefined && !this.#blockedSplits.has('size')) return;
    const decision =
      reason === undefined
        ? await this.#sizeCheck.measure(this.#range.first, this.#prefixOf, () => this.isValid)
        : { reason };
    await this.#applyDecision(exceededLimit, decision);
    if (decision === undefined) this.#lastSizeAttemptAt = null;
  }

  /** The length of one load measurement, and the minimum time between attempts to split by size. */
  get #periodMs(): number {
    // A split by load takes `LOAD_PERIODS` measurements, which together last `splitAfterMs`.
    return this.#deps.limits.splitAfterMs / LOAD_PERIODS;
  }

  /** Requests the split if `decision` has a key, and updates `#blockedSplits`. Undefined means that no split is due. */
  async #applyDecision(exceededLimit: ExceededLimit, decision: SplitDecision | undefined): Promise<void> {
    if (!this.isValid) return;
    const reason =
      decision !== undefined && 'key' in decision
        ? await this.#askController(exceededLimit, decision.key)
        : decision?.reason;
    if (reason === undefined) this.#blockedSplits.delete(exceededLimit.by);
    else this.#blockedSplits.set(exceededLimit.by, { shard: this.#shard.replica.groupId, ...exceededLimit, reason });
  }

  /**
   * Requests a split at `key` from the placement controller. Without a key, only checks whether a split would be
   * allowed.
   *
   * @returns The reason for a rejection, or undefined on success.
   */
  async #askController(exceededLimit: ExceededLimit, key?: string): Promise<string | undefined> {
    const keys = { start: base64Of(this.#range.first), end: base64Of(this.#range.end), key: key && base64Of(key) };
    try {
      const frame = encodePlacementRequest({ type: 'autoSplit', ...exceededLimit, ...keys });
      await this.#deps.client.request(frame, FRAME.shardLayout, () => undefined);
      return undefined;
    } catch (error) {
      if (!EraftError.is(error)) throw error;
      // The controller rejects a split with ERAFT_BAD_REQUEST.
      return error.code === 'ERAFT_BAD_REQUEST'
        ? error.message
        : `the last split attempt failed (${error.code}) and will be retried`;
    }
  }
}

/** Returns the cluster's split limits, with the size limit adapted to its shards and nodes (see `sizeSplitLimit`). */
function currentLimits(cluster: ClusterView, group: number): SplitLimits {
  const { membership, shardMap, links } = cluster;
  const { conf, ids } = membership;
  const { size, load } = effectiveSplitLimits(conf.splitLimits);
  // A node that is being replaced adds no capacity.
  const takesShards = (node: number) =>
    links.canReach(node) && !isDecommissioning(conf, node) && mayVote(cluster.labelsOf(node));
  // The first split raises the number of replicas to the default.
  const replicaCount = Math.max(
    shardMap.find(group)?.nodes.length ?? 1,
    group === META_GROUP ? DEFAULT_REPLICATION_FACTOR : 1,
  );
  return { size: sizeSplitLimit(size, replicaCount, shardMap.shards, ids.filter(takesShards).length), load };
}

function base64Of(key: string): string {
  return Buffer.from(key, 'latin1').toString('base64');
}
