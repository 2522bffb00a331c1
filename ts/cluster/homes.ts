import { crowding, crowdingAmong, type Holder, type Holders } from './holders.js';
import type { PlanShard } from './plan-input.js';

const NOBODY: readonly Holder[] = [];

/** The planned nodes and leader of one shard. The planner refines it step by step. */
export class Home {
  readonly shard: PlanShard;
  /** The nodes that have a replica now and are not leaving the cluster. */
  readonly before: readonly Holder[];
  /** The nodes that must have a replica: the usable nodes of the shard's pin, or else its preferred leader. */
  readonly pinned: readonly Holder[];
  /** The target number of replicas. */
  readonly size: number;
  #holders: readonly Holder[];
  #leader: Holder | null = null;
  #heirs = NOBODY;

  constructor(shard: PlanShard, all: Holders, replicas: number) {
    this.shard = shard;
    this.before = all.find(shard.nodes);
    const named =
      shard.pinned === null ? this.before.filter(({ id }) => id === shard.wantedLeader) : all.find(shard.pinned);
    this.pinned = named.filter((holder) => holder.isFit || this.before.includes(holder));
    const isPinned = this.pinned.length > 0 && this.pinned.length === new Set(shard.pinned).size;
    const able = all.fit.length + this.before.filter((holder) => !holder.isFit).length;
    // A pin determines the number of replicas, unless one of its nodes is unusable. Then the replication factor
    // applies.
    this.size = isPinned ? this.pinned.length : Math.min(able, Math.max(replicas, this.pinned.length, 1));
    const added = this.pinned.filter((holder) => !this.before.includes(holder));
    this.#holders = added.length === 0 ? this.before : [...this.before, ...added];
    for (const holder of this.#holders) holder.replicas += 1;
  }

  get holders(): readonly Holder[] {
    return this.#holders;
  }

  /** The planned leader. Null if the shard has no leader that could transfer leadership, or no eligible node. */
  get leader(): Holder | null {
    return this.#leader;
  }

  /** The nodes that may become leader: they have a replica now, keep it, and are able to lead. */
  get heirs(): readonly Holder[] {
    return this.#heirs;
  }

  /** Chooses `replicaCount` nodes that are spread as widely as possible, with as few new nodes as possible. */
  settle(all: Holders): void {
    while (this.#holders.length > this.size) this.exchange(this.#leavers()[0], undefined);
    while (this.#holders.length < this.size) this.exchange(undefined, all.bestBeside(this.#holders));
    while (crowdingAmong(this.#holders) > all.leastCrowding(this.size)) {
      if (!this.#spread(all)) return;
    }
  }

  /** Replaces the node whose replacement lowers the colocation penalty most. Returns false if none lowers it. */
  #spread(all: Holders): boolean {
    let most = 0;
    let best: readonly [from: Holder, to: Holder] | null = null;
    for (const from of this.#leavers()) {
      const others = this.#holders.filter((holder) => holder !== from);
      const to = all.bestBeside(others);
      const gain = to === undefined ? 0 : crowding(from, others) - crowding(to, others);
      if (to === undefined || gain <= most) continue;
      most = gain;
      best = [from, to];
    }
    if (best !== null) this.exchange(...best);
    return best !== null;
  }

  exchange(from: Holder | undefined, to: Holder | undefined): void {
    const holders = this.#holders.filter((holder) => holder !== from);
    if (to !== undefined) holders.push(to);
    this.#holders = holders;
    if (from !== undefined) from.replicas -= 1;
    if (to !== undefined) to.replicas += 1;
  }

  /**
   * Returns the unpinned nodes in order of preference for removal: by highest colocation penalty, then unhealthy nodes,
   * then non-leaders, then by highest replica count.
   */
  #leavers(): readonly Holder[] {
    const all = this.#holders;
    const leads = (holder: Holder): number => Number(holder.id === this.shard.leader);
    return all
      .filter((holder) => !this.pinned.includes(holder))
      .sort(
        (a, b) =>
          crowding(b, all, b) - crowding(a, all, a) ||
          Number(a.isFit) - Number(b.isFit) ||
          leads(a) - leads(b) ||
          b.replicas - a.replicas,
      );
  }

  /**
   * Chooses the preferred leader if it is eligible, else the current leader if its node keeps the shard, else the
   * eligible node that leads the fewest shards.
   */
  settleLeader(): void {
    if (this.shard.leader === 0) return;
    const kept =
      this.#holders === this.before ? this.before : this.before.filter((each) => this.#holders.includes(each));
    this.#heirs = kept.every((holder) => holder.mayLead) ? kept : kept.filter((holder) => holder.mayLead);
    const wanted = this.#heirs.find((heir) => heir.id === this.shard.wantedLeader);
    if (wanted !== undefined) this.#heirs = [wanted];
    let next = wanted ?? kept.find((holder) => holder.id === this.shard.leader);
    if (next === undefined) {
      const able = this.#heirs.length > 0 ? this.#heirs : kept.filter((holder) => holder.isFit);
      for (const heir of able) if (next === undefined || heir.leaderships < next.leaderships) next = heir;
    }
    if (next !== undefined) this.lead(next);
  }

  lead(holder: Holder): void {
    if (this.#leader !== null) this.#leader.leaderships -= 1;
    holder.leaderships += 1;
    this.#leader = holder;
  }

  /** Whether the planned nodes differ from the current ones. False if the plan found no node for the shard. */
  get isElsewhere(): boolean {
    const { nodes } = this.shard;
    if (this.#holders === this.before && this.before.length === nodes.length) return false;
    const isHolder = (id: number): boolean => this.#holders.some((holder) => holder.id === id);
    return this.#holders.length > 0 && !(nodes.every(isHolder) && this.#holders.every(({ id }) => nodes.includes(id)));
  }

  /**
   * The urgency of the move. 0: replicas are missing or must be removed. 1: replicas are poorly spread or violate a
   * pin. 2: the move only improves balance.
   */
  get stage(): 0 | 1 | 2 {
    if (this.before.length < Math.max(this.size, new Set(this.shard.nodes).size)) return 0;
    const isCrowded = crowdingAmong(this.before) > crowdingAmong(this.#holders);
    return isCrowded || !this.pinned.every((holder) => this.before.includes(holder)) ? 1 : 2;
  }
}
