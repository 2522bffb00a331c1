import { type Bytes, copyBytes, toLatin1 } from '../../base/bytes.js';
import type { EraftError } from '../../base/errors.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { KvContext } from '../context.js';
import type { LocalShards } from '../local-shards.js';
import type { Shard } from '../shard.js';
import { Farewell } from './farewell.js';
import { type LeaderHints, notLeader } from './leader-hints.js';
import { whyNoLeader } from './no-leader.js';

interface LeadersOptions extends Pick<KvContext, 'host' | 'network' | 'clock' | 'counters'> {
  readonly replica: number;
}

/** Tracks which leaders this node can reach, and keeps the leader hints for clients up to date. */
export class Leaders {
  readonly #o: LeadersOptions;
  readonly #shards: LocalShards;
  readonly #atTick = new Set<() => void>();
  readonly #farewell = new Farewell();
  #addresses = '';

  constructor(options: LeadersOptions, shards: LocalShards) {
    this.#o = options;
    this.#shards = shards;
  }

  /** The leader hints of the meta group, to which all nodes belong. */
  get ofCluster(): LeaderHints {
    return this.#shards.first.hints;
  }

  /** True if the leader of any group is available. Shards keep serving while the meta group has no leader. */
  get isAnyReached(): boolean {
    const { shardMap, group: first } = this.#o.host;
    const { id } = this.ofCluster.leader;
    // Check the connection too: in a one-way partition, a node knows its leader but cannot send to it.
    if (id === this.#o.replica || this.#o.network.connected(id)) return true;
    return shardMap.shards.some(({ group, leader }) => leader !== 0 && group !== first.id);
  }

  /** Explains why the meta group has no leader. */
  get whyNone(): string {
    return whyNoLeader(this.#o, this.#o.host.group) ?? 'a leader has just been elected';
  }

  /** Returns whether the store is split and the shard of `key` has no known leader. */
  isLeaderless(key: Bytes): boolean {
    const { shardMap } = this.#o.host;
    return shardMap.shards.length > 1 && shardMap.shardOf(toLatin1(copyBytes(key)))?.leader === 0;
  }

  /** Calls `listener` whenever `canReachAnyLeader` may have changed. Returns a function that unsubscribes. */
  listen(listener: () => void): () => void {
    const stop = this.ofCluster.listen(listener);
    this.#atTick.add(listener); // shard leaders are polled on each tick
    return () => {
      stop();
      this.#atTick.delete(listener);
    };
  }

  tick(): void {
    for (const listener of this.#atTick) listener();
    this.followAddresses();
    if (this.#o.host.membershipState === 'removed') this.lookUp(this.#shards.first);
  }

  /**
   * Returns the ERAFT_NOT_LEADER error for a group. If the group has no local replica, the hint comes from the shard
   * map.
   */
  notLeader(group: number): EraftError {
    const shard = this.#shards.all.get(group);
    if (shard !== undefined) return shard.hints.notLeader();
    const { leader: id = 0 } = this.#o.host.shardMap.find(group) ?? {};
    return notLeader({ id, address: this.addressOf(id) }, this.#o.replica, group);
  }

  /** Recomputes the shard's leader hint and endpoints. */
  lookUp({ group, hints }: Shard): void {
    const { membership, membershipState } = this.#o.host;
    const heir = nodeOf(group.raft.heir);
    const leader = nodeOf(group.raft.leader);
    const reachable = membership.ids.filter((member) => this.addressOf(member) !== '');
    const isOut = leader === 0 && membershipState === 'removed';
    const others = reachable.filter((member) => member !== this.#o.replica);
    const id = isOut ? this.#farewell.next(this.#o.clock.now(), others, heir) : leader;
    const endpoints = reachable.map((member) => this.addressOf(member)).join(',');
    const hint = { id, address: this.addressOf(id), ...(isOut ? { removed: true } : {}) };
    if (hints.set(hint, endpoints)) this.#o.counters.leaderChanges++;
  }

  /**
   * Refreshes all hints if a client address has changed. An embedded node can start or stop serving clients at any
   * time.
   */
  followAddresses(): void {
    const addresses = this.#o.host.membership.ids.map((member) => this.addressOf(member)).join();
    if (addresses === this.#addresses) return;
    this.#addresses = addresses;
    for (const shard of this.#shards.all.values()) this.lookUp(shard);
  }

  /** Returns a node's client address, or an empty string if it is unknown. */
  addressOf(id: number): string {
    return this.#o.host.clientAddressOf(id);
  }
}
