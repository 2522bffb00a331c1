// Faults that target leaders, because most protocol bugs appear during a change of leader.
import { META_GROUP } from '../../../ts/proto/frame.js';
import type { RaftNode } from '../../../ts/raft/index.js';
import type { Replica } from '../replica.js';
import { cutWays, mendWays, others, splitClients, type Way } from './network.js';
import { type Fault, type Stage, span } from './stage.js';

/** How many election timeouts to wait for the next leader before a series of isolations ends. */
const ELECTIONS_AWAITED = 10;
const LOOK_MS = 1;
const ROUNDS_MAX = 5;

function bothWays(stage: Stage, id: number): Way[] {
  return others(stage, id).flatMap((other) => [[id, other] as const, [other, id] as const]);
}

/** Picks a random group: the meta group or a shard. */
function someGroup({ replicas, chance }: Stage): number {
  const groups = new Set(replicas.flatMap(({ host }) => host?.groups.map(({ id }) => id) ?? []));
  return groups.size > 1 ? chance.pick([...groups]) : META_GROUP;
}

function raftOf(replica: Replica | null, group: number): RaftNode | null {
  return replica?.holdings.find(group)?.raft ?? null;
}

/** Returns the running leader with the highest term, even if no quorum follows it. */
function newestLeader(stage: Stage, group: number): Replica | null {
  let newest: Replica | null = null;
  for (const replica of stage.replicas) {
    const raft = raftOf(replica, group);
    if (!replica.running || raft?.role !== 'leader') continue;
    if ((raftOf(newest, group)?.term ?? 0) < raft.term) newest = replica;
  }
  return newest;
}

/**
 * Isolates one leader after another, together with some clients, at or shortly after its election. Each one is
 * reconnected when its successor is isolated. The leaders thus have entries that no other replica has, and the logs
 * diverge as in figure 8 of the Raft paper.
 */
export const overthrow: Fault = (stage) => {
  const group = someGroup(stage);
  const first = newestLeader(stage, group);
  if (first === null || stage.replicas.length < 2) return null;
  const { chance, options } = stage;
  const rounds = 2 + chance.below(ROUNDS_MAX - 1);
  next(stage, { group, rounds, until: deadline(stage), after: 0, mend: () => undefined });
  return `${rounds} successive leaders of group ${group} are isolated, starting with node ${first.id} (election timeout ${options.electionTimeoutMs} ms)`;
};

interface Revolution {
  readonly group: number;
  readonly rounds: number;
  /** The virtual time at which to stop waiting for the next leader, in ms. */
  readonly until: number;
  /** The term of the previously isolated leader. */
  readonly after: number;
  /** Reconnects the previously isolated leader. */
  readonly mend: () => void;
}

function next(stage: Stage, revolution: Revolution): void {
  const { chance, options } = stage;
  const { group, rounds, until, after, mend } = revolution;
  const leader = newestLeader(stage, group);
  const term = raftOf(leader, group)?.term ?? 0;
  if (rounds === 0 || stage.now() > until) mend();
  else if (leader === null || term <= after) {
    // Poll often enough to catch a new leader before its followers learn of it.
    stage.later(LOOK_MS + options.latencyMs, () => next(stage, revolution));
  } else {
    const reign = options.electionTimeoutMs * chance.pick([0, 0, 0.1, 0.5, 1.5]) * chance.next();
    stage.later(reign, () => depose(stage, leader, term, revolution));
  }
}

function depose(stage: Stage, leader: Replica, term: number, { group, rounds, mend }: Revolution): void {
  const { chance } = stage;
  const ways = bothWays(stage, leader.id);
  mend();
  cutWays(stage, ways);
  const clients = splitClients(stage, [leader.id]);
  if (chance.chance(0.2)) stage.fell(leader, 'power', span(stage));
  const back = (): void => {
    mendWays(stage, ways);
    clients();
    if (chance.chance(0.5)) slow(stage, leader);
  };
  next(stage, { group, rounds: rounds - 1, until: deadline(stage), after: term, mend: back });
}

function deadline(stage: Stage): number {
  return stage.now() + ELECTIONS_AWAITED * stage.options.electionTimeoutMs;
}

/** Slows the node's disk for a while, so that it catches up slowly. */
function slow(stage: Stage, replica: Replica): void {
  replica.slowness = stage.chance.pick([5, 20, 100]);
  stage.later(span(stage), () => {
    replica.slowness = 1;
  });
}

/** Delays all messages to the leader, possibly past the next election, and then drops all messages from it. */
export const strand: Fault = (stage) => {
  const leader = newestLeader(stage, someGroup(stage));
  if (leader === null || stage.replicas.length < 2) return null;
  const { chance, options } = stage;
  const rest = others(stage, leader.id);
  const late = options.electionTimeoutMs * chance.between(0.5, 2.5);
  const away = options.electionTimeoutMs * chance.between(1, 4);
  for (const other of rest) stage.weather.clog(other, leader.id, late);
  const ways = rest.map((other) => [leader.id, other] as const);
  const clients = splitClients(stage, [leader.id]);
  stage.later(options.heartbeatIntervalMs * chance.next(), () => cutWays(stage, ways));
  stage.later(away, () => {
    for (const other of rest) stage.weather.unclog(other, leader.id);
    mendWays(stage, ways);
    clients();
  });
  return `leader ${leader.id} receives messages ${late.toFixed(0)} ms late, and its own are dropped`;
};

/** Starts a leadership transfer, and sometimes crashes the leader or isolates one of the two nodes during it. */
export const handOver: Fault = (stage) => {
  const leader = newestLeader(stage, META_GROUP);
  if (leader?.raft?.transferLeadership() !== true) return null;
  const to = leader.raft.transferee;
  leader.host?.requestTurn();
  const { chance, options } = stage;
  const soon = options.latencyMs * chance.between(0, 6);
  const meanwhile = chance.pick(['nothing', 'nothing', 'crash', 'cut']);
  if (meanwhile === 'crash') stage.later(soon, () => stage.fell(leader, 'power', span(stage)));
  if (meanwhile === 'cut') {
    const ways = bothWays(stage, chance.pick([leader.id, to]));
    stage.later(soon, () => cutWays(stage, ways));
    stage.later(soon + span(stage), () => mendWays(stage, ways));
  }
  return `node ${leader.id} transfers leadership to node ${to}`;
};
