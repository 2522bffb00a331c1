import { SHARD_SIZE_MARGIN } from '../../placement/move-scheduler.js';
import type { ShardMapCache } from '../../placement/shard-map-cache.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { StorageProgress } from '../../storage/index.js';
import type { LinkMonitor } from '../peers/link-monitor.js';
import type { Replica } from '../replica.js';

const DELAY_MS_MIN = 5_000;
/** Space may return by itself, so the node first waits for about as long as a slow rebuild would take. */
const REBUILD_BYTES_PER_MS = 10_000;

interface StaleStoreOptions {
  readonly nodeId: number;
  readonly replicas: () => readonly Replica[];
  readonly shardMap: Pick<ShardMapCache, 'shards' | 'isComplete'>;
  readonly links: Pick<LinkMonitor, 'canReach'>;
  readonly progress: () => StorageProgress;
}

/**
 * Detects a *stale* store: one that is full of data which the cluster has since deleted, and so has no space for the
 * entries or the snapshot that would delete it here too. `StoreRepair` replaces such a store.
 */
export class StaleStoreDetector {
  readonly #options: StaleStoreOptions;
  #staleSince: number | undefined;

  constructor(options: StaleStoreOptions) {
    this.#options = options;
  }

  /** Called on each tick. Each earlier rebuild lengthens the delay, in case the estimates are wrong. */
  isStale(now: number, rebuildCount: number): boolean {
    const bytes = this.#bytesToRebuild();
    this.#staleSince = bytes === undefined ? undefined : (this.#staleSince ?? now);
    return now - (this.#staleSince ?? now) > 4 ** rebuildCount * (DELAY_MS_MIN + (bytes ?? 0) / REBUILD_BYTES_PER_MS);
  }

  /** Undefined unless a rebuild is needed, fits on this disk, and costs no shard its quorum. */
  #bytesToRebuild(): number | undefined {
    const { nodeId, replicas, shardMap, links, progress } = this.#options;
    const { diskFull, storeBytes, roomBytes, reserveBytes, isReserveLow } = progress();
    if (diskFull || roomBytes > 2 * storeBytes || !replicas().some((replica) => replica.lacksSpaceToCatchUp)) return;
    if (!shardMap.isComplete) return;
    const sizes = shardMap.shards
      .filter(({ nodes, learners }) => nodes.includes(nodeId) || learners.includes(nodeId))
      .map(({ bytes }) => SHARD_SIZE_MARGIN * bytes);
    const total = sizes.reduce((sum, bytes) => sum + bytes, 0);
    const usedReserveMax = roomBytes > 0 ? 0 : reserveBytes / (isReserveLow ? 1 : 2);
    const canSupply = (node: number) => node !== nodeId && links.canReach(node);
    const isDispensable = ({ latestConf: { voters, outgoing }, lastIndex, damage }: Replica): boolean => {
      const intact = voters.filter((id) => damage.isUsableSource(id) && canSupply(nodeOf(id)));
      return lastIndex === 0 || (outgoing.length === 0 && 2 * intact.length > voters.length);
    };
    return total < storeBytes + roomBytes - usedReserveMax && replicas().every(isDispensable) ? total : undefined;
  }
}
