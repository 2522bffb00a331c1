import { type Bytes, copyBytes, toLatin1 } from '../../base/bytes.js';
import type { EraftError } from '../../base/errors.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { KvContext } from '../context.js';
import type { LocalShards } from '../local-shards.js';
import type { Shard } from '../shard.js';
import { type LeaderHints, notLeaderError } from './leader-hints.js';
import { explainNoLeader } from './no-leader.js';
import { RemovedNodeRedirect } from './removed-redirect.js';

interface LeaderTrackerOptions extends Pick<KvContext, 'multiRaft' | 'network' | 'clock' | 'counters'> {
  readonly nodeId: number;
}

/**
 * Tracks which leaders this node can reach, and keeps the leader hints up to date. A hint tells clients the node id and
 * address of a group's leader.
 */
export class LeaderTracker {
  readonly #options: LeaderTrackerOptions;
  readonly #shards: LocalShards;
  readonly #tickListeners = new Set<() => void>();
  readonly #redirectAfterRemoval = new RemovedNodeRedirect();
  #lastAddresses = '';

  constructor(options: LeaderTrackerOptions, shards: LocalShards) {
    this.#options = options;
    this.#shards = shards;
  }

  /** The leader hints of the meta group, which stores the cluster's metadata and to which all nodes belong. */
  get metaGroupHints(): LeaderHints {
    return this.#shards.metaShard.leaderHints;
  }

  /**
   * True if the meta group's leader is reachable, or any shard has a known leader. Shards keep serving while the meta
   * group has no leader.
   */
  get canReachAnyLeader(): boolean {
    const { shardMap, metaReplica } = this.#options.multiRaft;
    const { id } = this.metaGroupHints.leader;
    // Check the connection too: in a one-way partition, a node knows its leader but cannot send to it.
    if (id === this.#options.nodeId || this.#options.network.connected(id)) return true;
    // The shard map is this node's cache of every shard's key range and leader.
    return shardMap.shards.some(({ group, leader }) => leader !== 0 && group !== metaReplica.groupId);
  }

  /** Explains why the meta group has no leader, for timeout errors. A leader may have appeared since the timeout. */
  get noLeaderReason(): string {
    return explainNoLeader(this.#options, this.#options.multiRaft.metaReplica) ?? 'a leader has just been elected';
  }

  /** Returns whether the shard of `key` has no known leader. Always false while the store has only one shard. */
  isShardLeaderless(key: Bytes): boolean {
    const { shardMap } = this.#options.multiRaft;
    return shardMap.shards.length > 1 && shardMap.shardOf(toLatin1(copyBytes(key)))?.leader === 0;
  }

  /** Calls `listener` whenever `canReachAnyLeader` may have changed. Returns a function that unsubscribes. */
  subscribe(listener: () => void): () => void {
    const unsubscribe = this.metaGroupHints.subscribe(listener);
    this.#tickListeners.add(listener); // shard leaders are polled on each tick
    return () => {
      unsubscribe();
      this.#tickListeners.delete(listener);
    };
  }

  tick(): void {
    for (const listener of this.#tickListeners) listener();
    this.refreshAddresses();
    // A node that was removed from the cluster points clients to a different member from time to time.
    if (this.#options.multiRaft.membershipState === 'removed') this.refreshHints(this.#shards.metaShard);
  }

  /**
   * Returns the ERAFT_NOT_LEADER error for a group. If the group has no local replica, the hint comes from the shard
   * map.
   */
  notLeaderError(group: number): EraftError {
    const shard = this.#shards.byGroup.get(group);
    if (shard !== undefined) return shard.leaderHints.notLeaderError();
    const { leader: id = 0 } = this.#options.multiRaft.shardMap.find(group) ?? {};
    return notLeaderError({ id, address: this.addressOf(id) }, this.#options.nodeId, group);
  }

  /**
   * Recomputes the shard's leader hint and the list of client addresses. A node that has been removed from the cluster
   * knows no leader, so its hint names another member instead.
   */
  refreshHints({ replica, leaderHints }: Shard): void {
    const { membership, membershipState } = this.#options.multiRaft;
    // The node to which this one last handed its leadership, or zero.
    const transferee = nodeOf(replica.raft.lastTransferee);
    const leader = nodeOf(replica.raft.leader);
    const membersWithAddress = membership.ids.filter((member) => this.addressOf(member) !== '');
    const shouldRedirect = leader === 0 && membershipState === 'removed';
    const others = membersWithAddress.filter((member) => member !== this.#options.nodeId);
    const id = shouldRedirect
      ? this.#redirectAfterRemoval.currentTarget(this.#options.clock.now(), others, transferee)
      : leader;
    const endpoints = membersWithAddress.map((member) => this.addressOf(member)).join(',');
    const hint = { id, address: this.addressOf(id), ...(shouldRedirect ? { removed: true } : {}) };
    // `update` returns true if there is a new leader.
    if (leaderHints.update(hint, endpoints)) this.#options.counters.leaderChanges++;
  }

  /**
   * Refreshes all hints if a client address has changed. A node that is embedded in an application can start or stop
   * serving clients at any time.
   */
  refreshAddresses(): void {
    const addresses = this.#options.multiRaft.membership.ids.map((member) => this.addressOf(member)).join();
    if (addresses === this.#lastAddresses) return;
    this.#lastAddresses = addresses;
    for (const shard of this.#shards.byGroup.values()) this.refreshHints(shard);
  }

  /** Returns a node's client address, or an empty string if it is unknown. */
  addressOf(id: number): string {
    return this.#options.multiRaft.clientAddressOf(id);
  }
}
