import type { EraftError } from '../base/errors.js';
import { nodeOf } from '../proto/replica-ids.js';
import type { KvContext } from './context.js';
import { Farewell } from './farewell.js';
import { notLeader } from './leader-hints.js';
import type { Shard } from './shard.js';

interface LeadersOptions extends Pick<KvContext, 'host' | 'clock' | 'counters'> {
  /** This node. */
  readonly replica: number;
}

/** Where this node sends clients that want the leader of a group. */
export class Leaders {
  readonly #o: LeadersOptions;
  readonly #shards: ReadonlyMap<number, Shard>;
  readonly #farewell = new Farewell();
  #addresses = '';

  constructor(options: LeadersOptions, shards: ReadonlyMap<number, Shard>) {
    this.#o = options;
    this.#shards = shards;
  }

  /** Who leads a group without a replica here is known by what nodes tell each other. */
  notLeader(group: number): EraftError {
    const shard = this.#shards.get(group);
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
    for (const shard of this.#shards.values()) this.lookUp(shard);
  }

  /** Where clients reach a replica; '': not known. */
  addressOf(id: number): string {
    return this.#o.host.clientAddressOf(id);
  }
}
