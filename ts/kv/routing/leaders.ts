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
  /** This node. */
  readonly replica: number;
}

/** Which leaders this node reaches, and where it sends clients that want one. */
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

  /** Who leads the first group, which all nodes belong to. */
  get ofCluster(): LeaderHints {
    return this.#shards.first.hints;
  }

  /** Shards go on without a leader of the first group. */
  get isAnyReached(): boolean {
    const { atlas, group: first } = this.#o.host;
    const { id } = this.ofCluster.leader;
    // A node may hear its leader, and not be heard.
    if (id === this.#o.replica || this.#o.network.connected(id)) return true;
    return atlas.shards.some(({ group, leader }) => leader !== 0 && group !== first.id);
  }

  /** Why the first group has none. */
  get whyNone(): string {
    return whyNoLeader(this.#o, this.#o.host.group) ?? 'there is a leader now';
  }

  /** Is the shard of this key one of several, and without a leader? */
  isLeaderless(key: Bytes): boolean {
    const { atlas } = this.#o.host;
    return atlas.shards.length > 1 && atlas.shardOf(toLatin1(copyBytes(key)))?.leader === 0;
  }

  /** Calls `listener` whenever `isAnyReached` may have changed. Returns how to stop that. */
  listen(listener: () => void): () => void {
    const stop = this.ofCluster.listen(listener);
    this.#atTick.add(listener); // for those of shards
    return () => {
      stop();
      this.#atTick.delete(listener);
    };
  }

  tick(): void {
    for (const listener of this.#atTick) listener();
    this.followAddresses();
    if (this.#o.host.standing === 'removed') this.lookUp(this.#shards.first);
  }

  /** Who leads a group without a replica here is known by what nodes tell each other. */
  notLeader(group: number): EraftError {
    const shard = this.#shards.all.get(group);
    if (shard !== undefined) return shard.hints.notLeader();
    const { leader: id = 0 } = this.#o.host.atlas.find(group) ?? {};
    return notLeader({ id, address: this.addressOf(id) }, this.#o.replica, group);
  }

  /** Brings its hints up to date. */
  lookUp({ group, hints }: Shard): void {
    const { membership, standing } = this.#o.host;
    const heir = nodeOf(group.node.heir);
    const leader = nodeOf(group.node.leader);
    const reachable = membership.ids.filter((member) => this.addressOf(member) !== '');
    const isOut = leader === 0 && standing === 'removed';
    const others = reachable.filter((member) => member !== this.#o.replica);
    const id = isOut ? this.#farewell.next(this.#o.clock.now(), others, heir) : leader;
    const endpoints = reachable.map((member) => this.addressOf(member)).join(',');
    const hint = { id, address: this.addressOf(id), ...(isOut ? { removed: true } : {}) };
    if (hints.set(hint, endpoints)) this.#o.counters.leaderChanges++;
  }

  /** An embedded replica begins and stops to serve clients while it runs. */
  followAddresses(): void {
    const addresses = this.#o.host.membership.ids.map((member) => this.addressOf(member)).join();
    if (addresses === this.#addresses) return;
    this.#addresses = addresses;
    for (const shard of this.#shards.all.values()) this.lookUp(shard);
  }

  /** Where clients reach a replica; '': not known. */
  addressOf(id: number): string {
    return this.#o.host.clientAddressOf(id);
  }
}
