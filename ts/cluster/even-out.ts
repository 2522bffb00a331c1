import type { Holder, Holders } from './holders.js';
import type { Home } from './homes.js';
import type { Pile } from './piles.js';

/** A resource that the planner spreads evenly over nodes: replicas or leaderships. */
export interface Load {
  of(holder: Holder): number;
  pile(holder: Holder): Pile;
  mayPass(home: Home, from: Holder, to: Holder): boolean;
  pass(home: Home, from: Holder, to: Holder): void;
  /** Starts a breadth-first search. Within one search, each destination node needs to be visited only once. */
  search(): Offer;
}

/** Calls `visit` for the possible moves from a node, until it returns true. Returns whether it did. */
export type Offer = (from: Holder, take: Take) => boolean;
export type Take = (home: Home, to: Holder) => boolean;

/** One move in a chain of moves. */
interface Hop {
  readonly home: Home;
  readonly from: Holder;
  readonly to: Holder;
}

/**
 * The hop by which the search reached each node, by node index. Undefined if the node is unvisited, and null if it is
 * the start of the search or is excluded from it.
 */
type Hops = (Hop | null | undefined)[];

// Balancing uses chains of moves (augmenting paths), in which each node gives one unit to the next.
// Claim:   the counts become as even as the machine, zone and pin constraints allow.
// Why:     any valid node set of a shard can be turned into any other by replacing one node at a time, with every
//          intermediate set also valid. The count vectors therefore form an M-convex set (Murota, Discrete Convex
//          Analysis, 2003). In such a set, a layout is optimal if no chain leads from a node to one whose count is
//          lower by at least two.
// Assumes: each chain is a shortest one. A longer chain could contain two moves of one shard that are invalid together.
//          Reusing a chain is safe, because it makes no other chain shorter.
// Tested:  plan.test.ts, against all layouts of small clusters.
/** Balances the resource over the healthy nodes with few moves. */
export function evenOut({ all, fit }: Holders, load: Load): void {
  const groups = [fit];
  for (let group = groups.pop(); group !== undefined; group = groups.pop()) {
    const rich = evenWithin(group, load, all.length);
    if (rich.size === 0) continue;
    const isRich = (holder: Holder): boolean => rich.has(holder);
    groups.push(
      group.filter(isRich),
      group.filter((holder) => !isRich(holder)),
    );
  }
}

/**
 * Balances `subset` toward its mean. Returns the overloaded nodes that cannot move anything to the other nodes. The
 * caller then balances the two parts separately.
 */
function evenWithin(group: readonly Holder[], load: Load, count: number): ReadonlySet<Holder> {
  let sum = 0;
  for (const holder of group) sum += load.of(holder);
  const mean = Math.floor(sum / group.length);
  const rich = fill(group, mean, load, count);
  return rich.size > 0 ? rich : fill(group, mean + 1, load, count);
}

/**
 * Moves units from nodes above `level` to nodes below it, until no node is below or no move is possible. Nodes at
 * `level + 1` give last, so they keep their extra unit if the other nodes have enough surplus.
 *
 * @returns An empty set if no node remains below `level`. Otherwise the nodes whose surplus cannot be moved, with all
 *   nodes reachable from them. Those are at or above `level`, and all others are at or below it.
 */
function fill(group: readonly Holder[], level: number, load: Load, count: number): ReadonlySet<Holder> {
  let missing = 0;
  const hops: Hops = new Array(count).fill(null);
  for (const holder of group) {
    missing += Math.max(0, level - load.of(holder));
    hops[holder.index] = undefined;
  }
  const stuck = new Set<Holder>();
  for (const most of [level + 1, level]) {
    for (const holder of group) {
      while (missing > 0 && load.of(holder) > most && !stuck.has(holder)) {
        const reached = reach(holder, level, load, hops);
        const last = reached.at(-1) ?? holder;
        const wanted = Math.min(missing, load.of(holder) - most, level - load.of(last));
        if (wanted > 0) missing -= passAlong(chainTo(last, hops), wanted, load);
        for (const each of reached) {
          hops[each.index] = wanted > 0 ? undefined : null;
          if (wanted <= 0) stuck.add(each);
        }
      }
    }
  }
  return missing > 0 ? stuck : new Set();
}

/**
 * Returns the nodes that a chain of moves can reach from `start`, in breadth-first order. Stops at the first node below
 * `level`.
 */
function reach(start: Holder, level: number, load: Load, hops: Hops): readonly Holder[] {
  const reached = [start];
  const offer = load.search();
  hops[start.index] = null;
  for (const from of reached) {
    const isTaken = offer(from, (home, to) => {
      if (hops[to.index] !== undefined) return false;
      hops[to.index] = { home, from, to };
      reached.push(to);
      return load.of(to) < level;
    });
    if (isTaken) break;
  }
  return reached;
}

function chainTo(last: Holder, hops: Hops): Hop[] {
  const chain: Hop[] = [];
  for (let hop = hops[last.index]; hop; hop = hops[hop.from.index]) chain.push(hop);
  return chain;
}

/** Applies the chain up to `moveCount` times, while every hop has a shard to move. Returns the number of times. */
function passAlong(first: readonly Hop[], wanted: number, load: Load): number {
  let chain = first;
  for (let passed = 1; ; passed++) {
    for (const { home, from, to } of chain) load.pass(home, from, to);
    if (passed === wanted) return passed;
    const next = chain.flatMap(({ from, to }) => {
      const home = load.pile(from).find((each) => load.mayPass(each, from, to));
      return home === undefined ? [] : [{ home, from, to }];
    });
    if (next.length < chain.length) return passed;
    chain = next;
  }
}
