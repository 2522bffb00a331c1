// Faults that target leaders, because most protocol bugs appear during a change of leader. A `Fault` returns a
// description of what it injected, or null if it found no suitable target.
import { META_GROUP } from '../../../ts/proto/frame.js';
import type { RaftNode } from '../../../ts/raft/index.js';
import type { SimulatedNode } from '../node.js';
import { drawFaultDuration, type Fault, type SimulationContext } from './context.js';
import { healLinks, type Link, partitionClients, partitionLinks, peersOf } from './network.js';

/** How many election timeouts to wait for the next leader before a series of isolations ends. */
const LEADER_WAIT_ELECTION_TIMEOUTS = 10;
const POLL_MS = 1;
const ISOLATIONS_MAX = 5;

/** Returns the links between the node and its peers. A link is one direction, `[from, to]`. */
function allLinksOf(sim: SimulationContext, id: number): Link[] {
  return peersOf(sim, id).flatMap((other) => [[id, other] as const, [other, id] as const]);
}

/** Picks a random Raft group: a shard, or the meta group, which stores the cluster's metadata. */
function pickGroup({ nodes, prng }: SimulationContext): number {
  const groups = new Set(nodes.flatMap(({ multiRaft }) => multiRaft?.replicas.map(({ groupId }) => groupId) ?? []));
  return groups.size > 1 ? prng.pick([...groups]) : META_GROUP;
}

function raftOf(node: SimulatedNode | null, group: number): RaftNode | null {
  return node?.tracker.find(group)?.raft ?? null;
}

/** Returns the running leader with the highest term, even if no quorum follows it. */
function newestLeader(sim: SimulationContext, group: number): SimulatedNode | null {
  let newest: SimulatedNode | null = null;
  for (const node of sim.nodes) {
    const raft = raftOf(node, group);
    if (!node.running || raft?.role !== 'leader') continue;
    if ((raftOf(newest, group)?.term ?? 0) < raft.term) newest = node;
  }
  return newest;
}

/**
 * Isolates one leader after another, at or shortly after its election, sometimes together with some clients. Each
 * leader is reconnected when its successor is isolated. The leaders thus have entries that no other replica has, and
 * the logs diverge as in figure 8 of the Raft paper.
 */
export const isolateSuccessiveLeaders: Fault = (sim) => {
  const group = pickGroup(sim);
  const first = newestLeader(sim, group);
  if (first === null || sim.nodes.length < 2) return null;
  const { prng, options } = sim;
  // From 2 to ISOLATIONS_MAX.
  const isolationCount = 2 + prng.below(ISOLATIONS_MAX - 1);
  awaitNextLeader(sim, {
    group,
    isolationsLeft: isolationCount,
    waitUntil: leaderDeadline(sim),
    previousTerm: 0,
    healPrevious: () => undefined,
  });
  return `${isolationCount} successive leaders of group ${group} are isolated, starting with node ${first.id} (election timeout ${options.electionTimeoutMs} ms)`;
};

interface IsolationSeries {
  readonly group: number;
  /** The number of leaders that remain to be isolated. */
  readonly isolationsLeft: number;
  /** The virtual time at which to stop waiting for the next leader, in ms. */
  readonly waitUntil: number;
  /** The term of the previously isolated leader. */
  readonly previousTerm: number;
  /** Reconnects the previously isolated leader. */
  readonly healPrevious: () => void;
}

/** Waits for a leader with a higher term and schedules its isolation, or ends the series. */
function awaitNextLeader(sim: SimulationContext, series: IsolationSeries): void {
  const { prng, options } = sim;
  const { group, isolationsLeft, waitUntil, previousTerm, healPrevious } = series;
  const leader = newestLeader(sim, group);
  const term = raftOf(leader, group)?.term ?? 0;
  if (isolationsLeft === 0 || sim.now() > waitUntil) healPrevious();
  else if (leader === null || term <= previousTerm) {
    // Poll often enough to catch a new leader before its followers learn of it.
    sim.schedule(POLL_MS + options.latencyMs, () => awaitNextLeader(sim, series));
  } else {
    const delayMs = options.electionTimeoutMs * prng.pick([0, 0, 0.1, 0.5, 1.5]) * prng.next();
    sim.schedule(delayMs, () => isolateLeader(sim, leader, term, series));
  }
}

function isolateLeader(
  sim: SimulationContext,
  leader: SimulatedNode,
  term: number,
  { group, isolationsLeft, healPrevious }: IsolationSeries,
): void {
  const { prng } = sim;
  const links = allLinksOf(sim, leader.id);
  healPrevious();
  partitionLinks(sim, links);
  const healClients = partitionClients(sim, [leader.id]);
  if (prng.chance(0.2)) sim.killAndRestart(leader, 'power', drawFaultDuration(sim));
  const heal = (): void => {
    healLinks(sim, links);
    healClients();
    if (prng.chance(0.5)) slowDownDisk(sim, leader);
  };
  awaitNextLeader(sim, {
    group,
    isolationsLeft: isolationsLeft - 1,
    waitUntil: leaderDeadline(sim),
    previousTerm: term,
    healPrevious: heal,
  });
}

function leaderDeadline(sim: SimulationContext): number {
  return sim.now() + LEADER_WAIT_ELECTION_TIMEOUTS * sim.options.electionTimeoutMs;
}

/** Slows the node's disk for a while, so that it catches up slowly. */
function slowDownDisk(sim: SimulationContext, node: SimulatedNode): void {
  node.diskSlowdown = sim.prng.pick([5, 20, 100]);
  sim.schedule(drawFaultDuration(sim), () => {
    node.diskSlowdown = 1;
  });
}

/**
 * Delays all messages to a leader, possibly past the next election. Within one heartbeat interval, also starts to drop
 * all messages from that leader.
 */
export const strandLeader: Fault = (sim) => {
  const leader = newestLeader(sim, pickGroup(sim));
  if (leader === null || sim.nodes.length < 2) return null;
  const { prng, options } = sim;
  const peers = peersOf(sim, leader.id);
  const delayMs = options.electionTimeoutMs * prng.between(0.5, 2.5);
  const durationMs = options.electionTimeoutMs * prng.between(1, 4);
  // `clog(from, to, ms)` holds back the messages on a link.
  for (const other of peers) sim.networkFaults.clog(other, leader.id, delayMs);
  const links = peers.map((other) => [leader.id, other] as const);
  const healClients = partitionClients(sim, [leader.id]);
  sim.schedule(options.heartbeatIntervalMs * prng.next(), () => partitionLinks(sim, links));
  sim.schedule(durationMs, () => {
    for (const other of peers) sim.networkFaults.unclog(other, leader.id);
    healLinks(sim, links);
    healClients();
  });
  return `leader ${leader.id} receives messages ${delayMs.toFixed(0)} ms late, and its own are dropped`;
};

/**
 * Starts a leadership transfer in the meta group. During the transfer, sometimes crashes the leader, or isolates the
 * leader or the transferee.
 */
export const transferLeadership: Fault = (sim) => {
  const leader = newestLeader(sim, META_GROUP);
  if (leader?.raft?.transferLeadership() !== true) return null;
  const transferee = leader.raft.transferee;
  // The Raft core was called directly, so wake the node to send the resulting messages.
  leader.multiRaft?.requestControlTurn();
  const { prng, options } = sim;
  const delayMs = options.latencyMs * prng.between(0, 6);
  const interference = prng.pick(['nothing', 'nothing', 'crash', 'partition']);
  if (interference === 'crash')
    sim.schedule(delayMs, () => sim.killAndRestart(leader, 'power', drawFaultDuration(sim)));
  if (interference === 'partition') {
    const links = allLinksOf(sim, prng.pick([leader.id, transferee]));
    sim.schedule(delayMs, () => partitionLinks(sim, links));
    sim.schedule(delayMs + drawFaultDuration(sim), () => healLinks(sim, links));
  }
  return `node ${leader.id} transfers leadership to node ${transferee}`;
};
