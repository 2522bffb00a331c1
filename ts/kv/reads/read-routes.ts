// Tells other threads which keys they may read directly from this node's storage, and collects their read counts.
import { toLatin1 } from '../../base/bytes.js';
import type { ClusterView } from '../../multiraft/cluster-view.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import type { Counters } from '../status/metrics.js';
import { checkLocalReadsAllowed, isReadableSynchronously } from './local-reads.js';

export interface ReadRoutes {
  /** The first key of each shard, in ascending order, with one character per byte. The first one is empty. */
  readonly starts: readonly string[];
  /** The group of each shard, or undefined if it has no readable replica on this node. */
  readonly groups: readonly (number | undefined)[];
  /** Those of `groups` that this node leads. */
  readonly ledGroups: readonly number[];
}

export interface ReadRouteSubscriber {
  /** The previous routes must not be used once this has returned. */
  onRoutes(routes: ReadRoutes): void;
  /** Adds the direct reads since the last call to `counters`. */
  addReadCounts(counters: Counters): void;
}

export class ReadRoutePublisher {
  readonly #cluster: ClusterView;
  readonly #counters: Counters;
  readonly #readableGroups = new Map<number, 'leader' | 'other'>();
  readonly #subscribers = new Set<ReadRouteSubscriber>();
  #isStopped = false;
  #hasChanged = true;
  #publishedGroupCount = 0;
  /** Whether the node allowed local reads when the routes were last published. */
  #wasNodeReadable = true;

  constructor(cluster: ClusterView, counters: Counters) {
    this.#cluster = cluster;
    this.#counters = counters;
  }

  /** Passes the current routes to a new subscriber. Returns a function that unsubscribes it. */
  subscribe(subscriber: ReadRouteSubscriber): () => void {
    this.#subscribers.add(subscriber);
    this.#hasChanged = true;
    this.sync();
    return () => {
      if (this.#subscribers.delete(subscriber)) subscriber.addReadCounts(this.#counters);
    };
  }

  /** Called in each control turn of the replica. */
  onReplicaActive(replica: ReplicaHandle): void {
    const role = replica.role === 'leader' ? 'leader' : 'other';
    this.#setRole(replica.groupId, isReadableSynchronously(replica) ? role : undefined);
  }

  /** Stops direct reads of a group at once. */
  revoke(group: number): void {
    this.#setRole(group, undefined);
    this.sync();
  }

  stop(): void {
    this.#isStopped = true;
    this.sync();
  }

  /** Adds the subscribers' reads to the metrics, and publishes the routes if they have changed. */
  sync(): void {
    if (this.#subscribers.size === 0) return;
    for (const subscriber of this.#subscribers) subscriber.addReadCounts(this.#counters);
    const { shardMap } = this.#cluster;
    const isNodeReadable = !this.#isStopped && checkLocalReadsAllowed(this.#cluster) === null;
    // A group's first key never changes, so the boundaries change only with the number of groups.
    const hasNewGroups = shardMap.groupCount !== this.#publishedGroupCount;
    if (!this.#hasChanged && !hasNewGroups && isNodeReadable === this.#wasNodeReadable) return;
    this.#hasChanged = false;
    this.#publishedGroupCount = shardMap.groupCount;
    this.#wasNodeReadable = isNodeReadable;
    const { shards } = shardMap.map;
    const roleIn = (group: number) => (isNodeReadable ? this.#readableGroups.get(group) : undefined);
    const routes = {
      starts: shards.map(({ start }) => toLatin1(start)),
      groups: shards.map(({ group }) => (roleIn(group) === undefined ? undefined : group)),
      ledGroups: shards.map(({ group }) => group).filter((group) => roleIn(group) === 'leader'),
    };
    for (const subscriber of this.#subscribers) subscriber.onRoutes(routes);
  }

  /** Undefined marks a replica that must not be read. */
  #setRole(group: number, role: 'leader' | 'other' | undefined): void {
    if (this.#readableGroups.get(group) === role) return;
    if (role === undefined) this.#readableGroups.delete(group);
    else this.#readableGroups.set(group, role);
    this.#hasChanged = true;
  }
}
