// The simulator's faults of the network between nodes, and between clients and nodes. Each `Fault` returns a
// description for the run's log, or null if it found no target. `cluster.hub` is the in-memory network between the
// nodes.
import { drawFaultDuration, type Fault, pickPreferringLeader, pickRunning, type SimulationContext } from './context.js';

/** A partition that lasts longer than this also breaks the connection, as a heartbeat timeout would. */
const CONNECTION_TIMEOUT_MS = 2_000;

/** A directed link: the ids of the sending and the receiving node. */
export type Link = readonly [number, number];

export function partitionLinks(sim: SimulationContext, links: readonly Link[]): void {
  for (const [from, to] of links) sim.cluster.hub.partitionOneWay(from, to);
}

export function healLinks(sim: SimulationContext, links: readonly Link[]): void {
  for (const [from, to] of links) sim.cluster.hub.healOneWay(from, to);
}

function partitionFor(sim: SimulationContext, links: readonly Link[], ms: number): void {
  const { hub } = sim.cluster;
  partitionLinks(sim, links);
  if (ms > CONNECTION_TIMEOUT_MS)
    sim.schedule(CONNECTION_TIMEOUT_MS, () => {
      for (const [from, to] of links) hub.disconnect(from, to);
    });
  sim.schedule(ms, () => healLinks(sim, links));
}

export function peersOf(sim: SimulationContext, id: number): number[] {
  return sim.cluster.ids.filter((other) => other !== id);
}

/**
 * With probability 0.5, extends a partition to the clients: each client reaches either only the nodes in `side` or only
 * the other nodes.
 *
 * @returns A function that heals the clients' partition.
 */
export function partitionClients(sim: SimulationContext, side: readonly number[]): () => void {
  if (sim.prng.chance(0.5)) return () => undefined;
  const sameSideClients = sim.prng.subset(sim.clientIds, 0.5);
  const otherSideClients = sim.clientIds.filter((client) => !sameSideClients.includes(client));
  // `partition` takes a node and the clients that cannot reach it.
  for (const id of sim.cluster.ids)
    sim.clientNetwork.partition(id, side.includes(id) ? otherSideClients : sameSideClients);
  return () => {
    for (const id of sim.cluster.ids) sim.clientNetwork.heal(id);
  };
}

export const oneWayPartition: Fault = (sim) => {
  const from = sim.prng.pick(sim.cluster.ids);
  const peers = peersOf(sim, from);
  if (peers.length === 0) return null;
  const to = sim.prng.pick(peers);
  partitionFor(sim, [[from, to]], drawFaultDuration(sim));
  return `node ${from} cannot reach node ${to}`;
};

/** Drops a node's inbound messages, its outbound messages, or both. */
export const isolate: Fault = (sim) => {
  const victim = pickPreferringLeader(sim);
  const peers = victim === null ? [] : peersOf(sim, victim.id);
  if (victim === null || peers.length === 0) return null;
  const direction = sim.prng.pick(['both', 'out', 'in']);
  const outbound = peers.map((id) => [victim.id, id] as const);
  const inbound = peers.map((id) => [id, victim.id] as const);
  partitionFor(
    sim,
    direction === 'both' ? [...outbound, ...inbound] : direction === 'out' ? outbound : inbound,
    drawFaultDuration(sim),
  );
  return `node ${victim.id} is isolated (direction: ${direction})`;
};

export const partitionInTwo: Fault = (sim) => {
  const otherSide = sim.prng.shuffled(sim.cluster.ids);
  if (otherSide.length < 2) return null;
  // Moves a random number of nodes from `otherSide` to `side`, leaving at least one in each.
  const side = otherSide.splice(0, 1 + sim.prng.below(otherSide.length - 1));
  const oneWay = sim.prng.chance(0.3);
  const links = side.flatMap((a) =>
    otherSide.flatMap((b) => (oneWay ? [[a, b] as const] : [[a, b] as const, [b, a] as const])),
  );
  const ms = drawFaultDuration(sim);
  partitionFor(sim, links, ms);
  sim.schedule(ms, partitionClients(sim, side));
  return `nodes ${side} are partitioned from nodes ${otherSide}${oneWay ? ', one way' : ''}`;
};

/** Delays all messages in one direction of a link for a while. */
export const clog: Fault = (sim) => {
  const from = sim.prng.pick(sim.cluster.ids);
  const peers = peersOf(sim, from);
  if (peers.length === 0) return null;
  const to = sim.prng.pick(peers);
  // The mean delay is one election timeout.
  const delayMs = sim.prng.exponential(sim.options.electionTimeoutMs);
  sim.networkFaults.clog(from, to, delayMs);
  sim.schedule(drawFaultDuration(sim), () => sim.networkFaults.unclog(from, to));
  return `the link from node ${from} to node ${to} is delayed by ${delayMs.toFixed(0)} ms`;
};

/** Breaks the connection between two nodes, which then reconnect. */
export const resetPeerConnection: Fault = (sim) => {
  const victim = pickRunning(sim);
  const peers = victim === null ? [] : peersOf(sim, victim.id);
  if (victim === null || peers.length === 0) return null;
  const other = sim.prng.pick(peers);
  victim.endpoint?.disconnect(other);
  return `the connection between nodes ${victim.id} and ${other} breaks`;
};

/**
 * Flips bits in frames, like faulty memory in a switch. The switch computes the Ethernet checksum after the flip, so
 * only eraft's own checks can detect it.
 */
export const flipBits: Fault = (sim) => {
  const from = sim.prng.pick(sim.cluster.ids);
  const peers = peersOf(sim, from);
  if (peers.length === 0) return null;
  const to = sim.prng.pick(peers);
  const frameCount = 1 + sim.prng.below(5);
  sim.networkFaults.scheduleBitFlips(from, to, frameCount);
  return `one bit flips in each of ${frameCount} frames from node ${from} to node ${to}`;
};

export const clientPartition: Fault = (sim) => {
  const victim = sim.prng.pick(sim.nodes);
  const clients = sim.prng.chance(0.5) ? sim.clientIds : sim.prng.subset(sim.clientIds, 0.5);
  sim.clientNetwork.partition(victim.id, clients);
  sim.schedule(drawFaultDuration(sim), () => sim.clientNetwork.heal(victim.id));
  return `clients ${clients} cannot reach node ${victim.id}`;
};

export const clientReset: Fault = (sim) => {
  const client = sim.prng.pick(sim.clientIds);
  sim.clientNetwork.resetClient(client);
  return `the connections of client ${client} break`;
};
