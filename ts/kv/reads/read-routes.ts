// Tells another thread which keys it may read directly from this node's storage.
import { toLatin1 } from '../../base/bytes.js';
import type { EraftError } from '../../base/errors.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import type { Counters } from '../status/metrics.js';
import { checkLocalReadsAllowed, isReadableSynchronously } from './local-reads.js';

export interface ReadRoutes {
  /** The first key of each shard, in ascending order, with one character per byte. The first one is empty. */
  readonly starts: readonly string[];
  /** The group of each shard, or undefined if it has no readable replica on this node. */
  readonly groups: readonly (number | undefined)[];
  /** Set if the node serves no local reads at all. */
  readonly error: EraftError | undefined;
}

export interface ReadRouteSubscriber {
  /** The previous routes must not be used once this has returned. */
  onRoutes(routes: ReadRoutes): void;
  /** Returns the number of direct reads since the last call. */
  takeReadCount(): number;
}

export class ReadRoutePublisher {
  readonly #cluster: ClusterView;
  readonly #counters: Counters;
  readonly #readableGroups = new Set<number>();
  #subscriber: ReadRouteSubscriber | undefined;
  #stopReason: EraftError | undefined;
  #hasChanged = true;
  #publishedGroupCount = 0;
  #publishedError: EraftError | undefined;

  constructor(cluster: ClusterView, counters: Counters) {
    this.#cluster = cluster;
    this.#counters = counters;
  }

  /** Sets the only subscriber, and passes it the current routes. */
  subscribe(subscriber: ReadRouteSubscriber): void {
    this.#subscriber = subscriber;
    this.sync();
  }

  /** Called in each turn in which the replica is active. */
  onReplicaActive(replica: ReplicaHandle): void {
    this.#setReadable(replica.groupId, isReadableSynchronously(replica));
  }

  /** Stops direct reads of a group at once. */
  revoke(group: number): void {
    this.#setReadable(group, false);
    this.sync();
  }

  stop(reason: EraftError): void {
    this.#stopReason = reason;
    this.sync();
  }

  /** Adds the subscriber's reads to the metrics, and publishes the routes if they have changed. */
  sync(): void {
    if (this.#subscriber === undefined) return;
    const readCount = this.#subscriber.takeReadCount();
    this.#counters.reads += readCount;
    this.#counters.readKeys += readCount;
    const { shardMap } = this.#cluster;
    const error = this.#stopReason ?? checkLocalReadsAllowed(this.#cluster) ?? undefined;
    // A group's first key never changes, so the boundaries change only with the number of groups.
    const hasNewGroups = shardMap.groupCount !== this.#publishedGroupCount;
    if (!this.#hasChanged && !hasNewGroups && error?.code === this.#publishedError?.code) return;
    this.#hasChanged = false;
    this.#publishedGroupCount = shardMap.groupCount;
    this.#publishedError = error;
    const { shards } = shardMap.map;
    this.#subscriber.onRoutes({
      starts: shards.map(({ start }) => toLatin1(start)),
      groups: shards.map(({ group }) => (error === undefined && this.#readableGroups.has(group) ? group : undefined)),
      error,
    });
  }

  #setReadable(group: number, isReadable: boolean): void {
    if (this.#readableGroups.has(group) === isReadable) return;
    if (isReadable) this.#readableGroups.add(group);
    else this.#readableGroups.delete(group);
    this.#hasChanged = true;
  }
}
