import { GiB } from '../base/limits.js';
import type { ShardDescriptor } from '../proto/control-messages.js';
import { confStateOf, type GroupConf } from '../proto/group-conf.js';
import { DEFAULT_REPLICATION_FACTOR, type WireShardInfo, type WireShardLayout } from '../proto/placement.js';
import { effectiveSplitLimits } from '../proto/splitting.js';
import type { LayoutHistory } from './layout-history.js';
import type { PlacementOverrides } from './overrides.js';
import type { PlanInput, PlanNode } from './plan-input.js';
import { FIRST_SHARD, type ShardMapCache } from './shard-map-cache.js';

/** A shard is *small* up to this fraction of the size at which it splits. */
const SMALL_SHARD_FRACTION = 1 / 8;
/** The size up to which a shard is small if splitting by size is turned off. */
const SMALL_SHARD_BYTES_DEFAULT = GiB;

/** The facts about the cluster on which placement depends. */
export interface ClusterFacts {
  readonly shardMap: ShardMapCache;
  /** Returns the configuration of the meta group. */
  readonly metaGroupConf: () => GroupConf;
  /** A split is rejected if it would give a node more shards than this. */
  readonly shardsPerNodeMax: number;
  /** Returns whether the key space has ever been split. */
  readonly isSharded: () => boolean;
  readonly nodes: () => readonly PlanNode[];
}

export interface PlacementViewDeps extends ClusterFacts {
  readonly overrides: PlacementOverrides;
  readonly history: LayoutHistory;
}

/** A read-only view that combines the actual placement, from the shard map, with the operator's overrides. */
export class PlacementView {
  readonly #deps: PlacementViewDeps;

  constructor(deps: PlacementViewDeps) {
    this.#deps = deps;
  }

  /**
   * The number of replicas for unpinned shards: the operator's setting, or else a default. Before the first split, all
   * keys are on the meta group's voters. If that split was automatic, the default is therefore at least the number of
   * those voters, so that the split does not reduce redundancy.
   */
  get replicationFactor(): number {
    const { shardMap, overrides, metaGroupConf } = this.#deps;
    if (overrides.replicationFactor !== undefined) return overrides.replicationFactor;
    if (shardMap.find(FIRST_SHARD)?.origin?.by === 'manual') return DEFAULT_REPLICATION_FACTOR;
    return Math.max(DEFAULT_REPLICATION_FACTOR, confStateOf(metaGroupConf()).voters.length);
  }

  /** While no shard is larger than this, the planner balances counts instead of bytes. */
  get smallShardBytes(): number {
    const { size } = effectiveSplitLimits(this.#deps.metaGroupConf().splitLimits);
    return size === null ? SMALL_SHARD_BYTES_DEFAULT : size * SMALL_SHARD_FRACTION;
  }

  get currentLayout(): WireShardLayout {
    const { shards } = this.#deps.shardMap;
    const infos = shards.map((descriptor, i) => this.#toShardInfo(descriptor, shards[i + 1]?.start ?? ''));
    return { number: this.#deps.history.latestNumber, shards: infos };
  }

  planInput(descriptors: readonly Pick<ShardDescriptor, 'group' | 'nodes' | 'leader' | 'verdict'>[]): PlanInput {
    const shards = descriptors.map(({ group, nodes, leader, verdict }) => {
      const pinned = this.#deps.overrides.pinnedNodes.get(group) ?? null;
      return { group, nodes, leader, pinned, diverged: verdict?.diverged };
    });
    return { nodes: this.#deps.nodes(), shards, replicationFactor: this.replicationFactor };
  }

  #toShardInfo({ group, start, nodes, learners, leader, bytes, origin }: ShardDescriptor, end: string): WireShardInfo {
    const pinnedNodes = this.#deps.overrides.pinnedNodes.get(group);
    return {
      shard: group,
      start: Buffer.from(start, 'latin1').toString('base64'),
      end: Buffer.from(end, 'latin1').toString('base64'),
      nodes,
      learners,
      leader,
      bytes,
      origin,
      pinned: pinnedNodes !== undefined,
      wanted: pinnedNodes ?? [],
      wantedLeader: this.#deps.overrides.preferredLeaders.get(group),
    };
  }
}
