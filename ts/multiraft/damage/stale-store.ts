import { SHARD_SIZE_MARGIN } from '../../placement/move-scheduler.js';
import type { ShardMapCache } from '../../placement/shard-map-cache.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { StorageProgress } from '../../storage/index.js';
import type { LinkMonitor } from '../peers/link-monitor.js';
import type { Replica } from '../replica.js';

/**
 * Space may return by itself, so the node first waits for about as long as a slow rebuild would take: this time, plus
 * the time to receive its shards at `REBUILD_BYTES_PER_MS`.
 */
const DELAY_MS_MIN = 5_000;
const REBUILD_BYTES_PER_MS = 10_000;

/** Each earlier rebuild multiplies the delay by this, in case the estimates are wrong. */
const BACKOFF_FACTOR = 4;
/** If the room exceeds this multiple of the store's size, discarding the store would gain little space. */
const ROOM_FACTOR_MAX = 2;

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

  /** Called on each tick. Returns true once the store has been stale for long enough to be replaced. */
  check(now: number, rebuildCount: number): boolean {
    const bytes = this.#bytesToRebuild();
    if (bytes === undefined) {
      this.#staleSince = undefined;
      return false;
    }
    this.#staleSince ??= now;
    return now - this.#staleSince > BACKOFF_FACTOR ** rebuildCount * (DELAY_MS_MIN + bytes / REBUILD_BYTES_PER_MS);
  }

  /** Undefined unless a rebuild is needed, fits on this disk, and costs no shard its quorum. */
  #bytesToRebuild(): number | undefined {
    const { nodeId, replicas, shardMap, links, progress } = this.#options;
    const { diskFull, storeBytes, roomBytes, reserveBytes, isReserveLow } = progress();
    if (diskFull || roomBytes > ROOM_FACTOR_MAX * storeBytes) return undefined;
    if (!replicas().some((replica) => replica.lacksSpaceToCatchUp) || !shardMap.isComplete) return undefined;
    const sizes = shardMap.shards
      .filter(({ nodes, learners }) => nodes.includes(nodeId) || learners.includes(nodeId))
      .map(({ bytes }) => SHARD_SIZE_MARGIN * bytes);
    const total = sizes.reduce((sum, bytes) => sum + bytes, 0);
    // Freed space first refills the reserve. Without room, up to half of the reserve is used, or all if `isReserveLow`.
    const usedReserveMax = roomBytes > 0 ? 0 : reserveBytes / (isReserveLow ? 1 : 2);
    const canSupply = (node: number) => node !== nodeId && links.canReach(node);
    // A replica is dispensable if it is empty, or if the other intact and reachable voters are a quorum.
    const isDispensable = ({ latestConf: { voters, outgoing }, lastIndex, damage }: Replica): boolean => {
      const intact = voters.filter((id) => damage.isUsableSource(id) && canSupply(nodeOf(id)));
      return lastIndex === 0 || (outgoing.length === 0 && 2 * intact.length > voters.length);
    };
    return total < storeBytes + roomBytes - usedReserveMax && replicas().every(isDispensable) ? total : undefined;
  }
}
