import type { ShardDescriptor } from '../proto/control-messages.js';
import { confStateOf, type GroupConf } from '../proto/group-conf.js';
import type { WireConfiguration, WireShardInfo } from '../proto/placement.js';
import type { LayoutHistory } from './layout-history.js';
import type { PlacementOverrides } from './overrides.js';
import type { PlanNode } from './plan-input.js';
import { FIRST_SHARD, type ShardMapCache } from './shard-map-cache.js';
import type { PlanInput } from './tolerance-check.js';

export const DEFAULT_REPLICATION_FACTOR = 3;

/** The facts about the cluster on which placement depends. */
export interface ClusterFacts {
  /** Returns the configuration of the meta group. */
  readonly metaGroupConf: () => GroupConf;
  /** A split is rejected if it would give a node more shards than this. */
  readonly shardsPerNodeMax: number;
  /** Returns whether the key space has ever been split. */
  readonly isSharded: () => boolean;
  readonly nodes: () => readonly PlanNode[];
}

/** A read-only view that combines the actual placement, from the shard map, with the operator's overrides. */
export class PlacementView {
  readonly #cluster: ClusterFacts;
  readonly #shardMap: ShardMapCache;
  readonly #overrides: PlacementOverrides;
  readonly #history: LayoutHistory;

  constructor(cluster: ClusterFacts, shardMap: ShardMapCache, overrides: PlacementOverrides, history: LayoutHistory) {
    this.#cluster = cluster;
    this.#shardMap = shardMap;
    this.#overrides = overrides;
    this.#history = history;
  }

  /**
   * The number of replicas for unpinned shards, unless an operator has set it. Before the first split, all keys are on
   * the meta group's voters. If that split was automatic, the default is therefore at least the number of those voters,
   * so that the split does not reduce redundancy.
   */
  get replicationFactor(): number {
    const wasSplitManually = this.#shardMap.find(FIRST_SHARD)?.origin?.by === 'manual';
    return (
      this.#overrides.replicationFactor ??
      Math.max(
        DEFAULT_REPLICATION_FACTOR,
        wasSplitManually ? 0 : confStateOf(this.#cluster.metaGroupConf()).voters.length,
      )
    );
  }

  /**
   * The current shard layout (the range and nodes of every shard), as known to this node. The API calls a layout a
   * `WireConfiguration`.
   */
  get currentLayout(): WireConfiguration {
    const { shards } = this.#shardMap;
    const infos = shards.map((descriptor, i) => this.#toShardInfo(descriptor, shards[i + 1]?.start ?? ''));
    return { number: this.#history.latestNumber, shards: infos };
  }

  planInput(descriptors: readonly Pick<ShardDescriptor, 'group' | 'nodes' | 'leader' | 'verdict'>[]): PlanInput {
    const shards = descriptors.map(({ group, nodes, leader, verdict }) => {
      const pinned = this.#overrides.pinnedNodes.get(group) ?? null;
      return { group, nodes, leader, pinned, diverged: verdict?.diverged };
    });
    return { nodes: this.#cluster.nodes(), shards, replicationFactor: this.replicationFactor };
  }

  #toShardInfo({ group, start, nodes, learners, leader, bytes, origin }: ShardDescriptor, end: string): WireShardInfo {
    const pinnedNodes = this.#overrides.pinnedNodes.get(group);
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
      wantedLeader: this.#overrides.preferredLeaders.get(group),
    };
  }
}
