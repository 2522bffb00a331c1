import type { PlanNode } from './plan-input.js';

/** A node that remains in the cluster, with the counts that the plan has assigned to it so far. */
export interface Holder {
  readonly id: number;
  /** The node's position in `CandidateNodes.all`. */
  readonly index: number;
  readonly isFit: boolean;
  readonly mayLead: boolean;
  readonly machine: number;
  readonly zone: number;
  replicas: number;
  leaderships: number;
}

/** Sharing a machine outweighs sharing a zone with any number of replicas. */
const SAME_MACHINE = 2 ** 20;

/**
 * Returns the penalty for placing a replica on `candidate`, given the nodes of the shard's other replicas. It is zero
 * if no other replica is in the same zone, and infinite if the node already has a replica.
 *
 * The penalty counts replicas, not only zones. Five replicas in three zones are therefore placed 2 + 2 + 1, which
 * survives the loss of any zone, rather than 3 + 1 + 1, which does not.
 *
 * @param excluded - A member of `others` to ignore.
 */
export function crowding(holder: Holder, others: readonly Holder[], without: Holder | null = null): number {
  let sum = 0;
  for (const other of others) {
    if (other.zone !== holder.zone || other === without) continue;
    if (other === holder) return Number.POSITIVE_INFINITY;
    sum += other.machine === holder.machine ? SAME_MACHINE : 1;
  }
  return sum;
}

export function crowdingAmong(holders: readonly Holder[]): number {
  let sum = 0;
  for (const holder of holders) sum += crowding(holder, holders, holder);
  return sum;
}

interface Place {
  readonly machine: number;
  readonly zone: number;
}

/**
 * Returns a function that maps a node's machine and zone to integers, because they are compared millions of times. An
 * unlabeled node counts as a machine and zone of its own.
 */
function placesIn(nodes: readonly PlanNode[]): (node: PlanNode) => Place {
  const zoneOfMachine = new Map<string, string>();
  for (const { machine, zone } of nodes) {
    if (machine !== '' && zone !== '' && !zoneOfMachine.has(machine)) zoneOfMachine.set(machine, zone);
  }
  const numbers = new Map<string, number>();
  const numberOf = (name: string): number => {
    const number = numbers.get(name) ?? numbers.size;
    numbers.set(name, number);
    return number;
  };
  return (node) => {
    const machine = node.machine === '' ? `node ${node.id}` : `machine ${node.machine}`;
    const zone = node.machine === '' ? node.zone : (zoneOfMachine.get(node.machine) ?? '');
    return { machine: numberOf(machine), zone: numberOf(zone === '' ? machine : `zone ${zone}`) };
  };
}

/** The nodes that a plan may use: all that are not leaving the cluster. */
export class Holders {
  /** Sorted by id, so that a plan does not depend on the order of its input. */
  readonly all: readonly Holder[];
  /** The nodes that may receive more replicas, sorted by id. */
  readonly fit: readonly Holder[];
  readonly #byId: ReadonlyMap<number, Holder>;
  readonly #leastCrowding = new Map<number, number>();
  #last = 0; // The round-robin position of `bestAddition`.

  constructor(nodes: readonly PlanNode[]) {
    const known = [...new Map(nodes.map((node) => [node.id, node])).values()].sort((a, b) => a.id - b.id);
    const placeOf = placesIn(known);
    const staying = known.filter((node) => node.stays);
    this.all = staying.map((node, index) => {
      const { id, isFit, hasBrokenLink = false } = node;
      return { id, index, isFit, mayLead: isFit && !hasBrokenLink, ...placeOf(node), replicas: 0, leaderships: 0 };
    });
    this.fit = this.all.filter((holder) => holder.isFit);
    this.#byId = new Map(this.all.map((holder) => [holder.id, holder]));
  }

  /** Returns the candidate nodes among `ids`, deduplicated and sorted by id. */
  find(ids: readonly number[]): readonly Holder[] {
    const found: Holder[] = [];
    for (const id of ids) {
      const holder = this.#byId.get(id);
      if (holder !== undefined && !found.includes(holder)) found.push(holder);
    }
    return found.sort((a, b) => a.id - b.id);
  }

  /** Returns the node with the lowest colocation penalty relative to `others`. Ties are broken round-robin. */
  bestBeside(others: readonly Holder[], candidates = this.fit): Holder | undefined {
    let best: Holder | undefined;
    let least = Number.MAX_VALUE;
    for (let i = 0; i < candidates.length && least > 0; i++) {
      this.#last = (this.#last + 1) % candidates.length;
      const holder = candidates[this.#last];
      const crowded = holder === undefined ? least : crowding(holder, others);
      if (crowded >= least) continue;
      best = holder;
      least = crowded;
    }
    return best;
  }

  /** Returns the lowest `totalColocationPenalty` of any set of `count` nodes. */
  leastCrowding(count: number): number {
    const known = this.#leastCrowding.get(count);
    if (known !== undefined) return known;
    const holders: Holder[] = [];
    while (holders.length < count) {
      const next = this.bestBeside(holders, this.all);
      if (next === undefined) break;
      holders.push(next);
    }
    const least = crowdingAmong(holders);
    this.#leastCrowding.set(count, least);
    return least;
  }
}
