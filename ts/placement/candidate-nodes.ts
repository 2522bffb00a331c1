import { fasterLeaders } from './leader-latency.js';
import type { PlanNode } from './plan-input.js';

/** A node on which the placement planner (plan.ts) may put replicas, with the counts that it has assigned so far. */
export interface CandidateNode {
  readonly id: number;
  /** The node's position in `CandidateNodes.all`. */
  readonly index: number;
  /** Whether the node may receive more replicas: `PlanNode.isHealthy`, unless the node lacks room. */
  readonly isHealthy: boolean;
  /** False if the node is unhealthy, has a full disk, or cannot reach some other node. */
  readonly canLead: boolean;
  readonly machine: number;
  readonly zone: number;
  replicaCount: number;
  leaderCount: number;
}

/** Sharing a machine outweighs sharing a zone with any number of replicas. */
const SAME_MACHINE_PENALTY = 2 ** 20;

/**
 * Returns the penalty for placing a replica on `candidate`, given the nodes of the shard's other replicas. It is zero
 * if no other replica is in the same zone, and infinite if the node already has a replica.
 *
 * The penalty counts replicas, not only zones. Five replicas in three zones are therefore placed 2 + 2 + 1, which
 * survives the loss of any zone, rather than 3 + 1 + 1, which does not.
 *
 * @param excluded - A member of `others` to ignore.
 */
export function colocationPenalty(
  candidate: CandidateNode,
  others: readonly CandidateNode[],
  excluded: CandidateNode | null = null,
): number {
  let sum = 0;
  for (const other of others) {
    if (other.zone !== candidate.zone || other === excluded) continue;
    if (other === candidate) return Number.POSITIVE_INFINITY;
    sum += other.machine === candidate.machine ? SAME_MACHINE_PENALTY : 1;
  }
  return sum;
}

/** Returns the sum of the penalties of a shard's nodes. The lower it is, the better the replicas are spread. */
export function totalColocationPenalty(selected: readonly CandidateNode[]): number {
  let sum = 0;
  for (const candidate of selected) sum += colocationPenalty(candidate, selected, candidate);
  return sum;
}

interface Location {
  readonly machine: number;
  readonly zone: number;
}

/**
 * Returns a function that maps a node's machine and zone labels to integers, which are faster to compare. An unlabeled
 * node counts as a machine and zone of its own.
 */
function createLocator(nodes: readonly PlanNode[]): (node: PlanNode) => Location {
  const zoneOfMachine = new Map<string, string>();
  for (const { machine, zone } of nodes) {
    if (machine !== '' && zone !== '' && !zoneOfMachine.has(machine)) zoneOfMachine.set(machine, zone);
  }
  const idsByName = new Map<string, number>();
  const internName = (name: string): number => {
    const id = idsByName.get(name) ?? idsByName.size;
    idsByName.set(name, id);
    return id;
  };
  return (node) => {
    const machine = node.machine === '' ? `node ${node.id}` : `machine ${node.machine}`;
    const zone = node.machine === '' ? node.zone : (zoneOfMachine.get(node.machine) ?? '');
    return { machine: internName(machine), zone: internName(zone === '' ? machine : `zone ${zone}`) };
  };
}

/** The nodes that a plan may use: all that are not leaving the cluster. */
export class CandidateNodes {
  /** Sorted by id, so that a plan does not depend on the order of its input. */
  readonly all: readonly CandidateNode[];
  /** The nodes that may receive more replicas, sorted by id. */
  readonly healthy: readonly CandidateNode[];
  readonly #byId: ReadonlyMap<number, CandidateNode>;
  readonly #ackTimesMs: ReadonlyMap<number, PlanNode['ackTimesMs']>;
  readonly #minPenaltyByCount = new Map<number, number>();
  #cursor = 0; // The round-robin position of `bestAddition`.

  constructor(nodes: readonly PlanNode[]) {
    const uniqueNodes = [...new Map(nodes.map((node) => [node.id, node])).values()].sort((a, b) => a.id - b.id);
    const locate = createLocator(uniqueNodes);
    const remaining = uniqueNodes.filter((node) => node.remainsInCluster);
    this.all = remaining.map((node, index) => {
      const { id, isPartiallyPartitioned = false } = node;
      const isHealthy = node.isHealthy && !node.lacksRoom;
      return {
        id,
        index,
        isHealthy,
        canLead: isHealthy && !isPartiallyPartitioned && node.roomBytes !== 0,
        ...locate(node),
        replicaCount: 0,
        leaderCount: 0,
      };
    });
    this.healthy = this.all.filter((candidate) => candidate.isHealthy);
    this.#byId = new Map(this.all.map((candidate) => [candidate.id, candidate]));
    this.#ackTimesMs = new Map(uniqueNodes.map(({ id, ackTimesMs }) => [id, ackTimesMs]));
  }

  /** Returns whether node `id` would give up the leadership of a shard with these voters because it is slow. */
  isSlowLeader(id: number, voters: readonly number[]): boolean {
    if (this.#ackTimesMs.get(id) === undefined) return false;
    return fasterLeaders(id, voters, (from, to) => this.#ackTimesMs.get(from)?.[to]).length > 0;
  }

  /** Returns the candidate nodes among `ids`, deduplicated and sorted by id. */
  find(ids: readonly number[]): readonly CandidateNode[] {
    const found: CandidateNode[] = [];
    for (const id of ids) {
      const candidate = this.#byId.get(id);
      if (candidate !== undefined && !found.includes(candidate)) found.push(candidate);
    }
    return found.sort((a, b) => a.id - b.id);
  }

  /** Returns the node with the lowest colocation penalty relative to `others`. Ties are broken round-robin. */
  bestAddition(others: readonly CandidateNode[], candidates = this.healthy): CandidateNode | undefined {
    let best: CandidateNode | undefined;
    // This is finite, so that a node that already has a replica is never chosen.
    let minPenalty = Number.MAX_VALUE;
    for (let i = 0; i < candidates.length && minPenalty > 0; i++) {
      this.#cursor = (this.#cursor + 1) % candidates.length;
      const candidate = candidates[this.#cursor];
      const penalty = candidate === undefined ? minPenalty : colocationPenalty(candidate, others);
      if (penalty >= minPenalty) continue;
      best = candidate;
      minPenalty = penalty;
    }
    return best;
  }

  /** Returns the lowest `totalColocationPenalty` of any set of `count` nodes. */
  minColocationPenalty(count: number): number {
    const cached = this.#minPenaltyByCount.get(count);
    if (cached !== undefined) return cached;
    const selected: CandidateNode[] = [];
    while (selected.length < count) {
      const next = this.bestAddition(selected, this.all);
      if (next === undefined) break;
      selected.push(next);
    }
    const minPenalty = totalColocationPenalty(selected);
    this.#minPenaltyByCount.set(count, minPenalty);
    return minPenalty;
  }
}
