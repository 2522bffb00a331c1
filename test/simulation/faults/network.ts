// Faults of the network between nodes, and between clients and nodes.
import { type Fault, pickImportant, pickRunning, type Stage, span } from './stage.js';

/** A partition that lasts this long also breaks the connection, as a heartbeat timeout would. */
const SILENCE_MS = 2_000;

/** A directed link: the ids of the sending and the receiving node. */
export type Way = readonly [number, number];

export function cutWays(stage: Stage, ways: readonly Way[]): void {
  for (const [from, to] of ways) stage.cluster.hub.partitionOneWay(from, to);
}

export function mendWays(stage: Stage, ways: readonly Way[]): void {
  for (const [from, to] of ways) stage.cluster.hub.healOneWay(from, to);
}

function cutFor(stage: Stage, ways: readonly Way[], ms: number): void {
  const { hub } = stage.cluster;
  cutWays(stage, ways);
  if (ms > SILENCE_MS)
    stage.later(SILENCE_MS, () => {
      for (const [from, to] of ways) hub.disconnect(from, to);
    });
  stage.later(ms, () => mendWays(stage, ways));
}

export function others(stage: Stage, id: number): number[] {
  return stage.cluster.ids.filter((other) => other !== id);
}

/**
 * With probability 0.5, extends a partition to the clients: each one reaches either the nodes in `side` or the others.
 *
 * @returns A function that heals the clients' partition.
 */
export function splitClients(stage: Stage, here: readonly number[]): () => void {
  if (stage.chance.chance(0.5)) return () => undefined;
  const clientsHere = stage.chance.subset(stage.clientIds, 0.5);
  const clientsThere = stage.clientIds.filter((client) => !clientsHere.includes(client));
  for (const id of stage.cluster.ids) stage.clients.cut(id, here.includes(id) ? clientsThere : clientsHere);
  return () => {
    for (const id of stage.cluster.ids) stage.clients.mend(id);
  };
}

export const cut: Fault = (stage) => {
  const from = stage.chance.pick(stage.cluster.ids);
  const rest = others(stage, from);
  if (rest.length === 0) return null;
  const to = stage.chance.pick(rest);
  cutFor(stage, [[from, to]], span(stage));
  return `node ${from} cannot reach node ${to}`;
};

/** Drops a node's inbound messages, its outbound messages, or both. */
export const isolate: Fault = (stage) => {
  const victim = pickImportant(stage);
  const rest = victim === null ? [] : others(stage, victim.id);
  if (victim === null || rest.length === 0) return null;
  const how = stage.chance.pick(['both', 'out', 'in']);
  const out = rest.map((id) => [victim.id, id] as const);
  const back = rest.map((id) => [id, victim.id] as const);
  cutFor(stage, how === 'both' ? [...out, ...back] : how === 'out' ? out : back, span(stage));
  return `node ${victim.id} is isolated (direction: ${how})`;
};

export const halves: Fault = (stage) => {
  const ids = stage.chance.shuffled(stage.cluster.ids);
  if (ids.length < 2) return null;
  const here = ids.splice(0, 1 + stage.chance.below(ids.length - 1));
  const oneWay = stage.chance.chance(0.3);
  const ways = here.flatMap((a) =>
    ids.flatMap((b) => (oneWay ? [[a, b] as const] : [[a, b] as const, [b, a] as const])),
  );
  const ms = span(stage);
  cutFor(stage, ways, ms);
  stage.later(ms, splitClients(stage, here));
  return `nodes ${here} are partitioned from nodes ${ids}${oneWay ? ', one way' : ''}`;
};

export const clog: Fault = (stage) => {
  const from = stage.chance.pick(stage.cluster.ids);
  const rest = others(stage, from);
  if (rest.length === 0) return null;
  const to = stage.chance.pick(rest);
  const ms = stage.chance.exponential(stage.options.electionTimeoutMs);
  stage.weather.clog(from, to, ms);
  stage.later(span(stage), () => stage.weather.unclog(from, to));
  return `the link from node ${from} to node ${to} is delayed by ${ms.toFixed(0)} ms`;
};

export const reset: Fault = (stage) => {
  const victim = pickRunning(stage);
  const rest = victim === null ? [] : others(stage, victim.id);
  if (victim === null || rest.length === 0) return null;
  const other = stage.chance.pick(rest);
  victim.endpoint?.disconnect(other);
  return `the connection between nodes ${victim.id} and ${other} breaks`;
};

/** Flips bits in frames, like faulty memory in a switch that recomputes the link checksum afterwards. */
export const flip: Fault = (stage) => {
  const from = stage.chance.pick(stage.cluster.ids);
  const rest = others(stage, from);
  if (rest.length === 0) return null;
  const to = stage.chance.pick(rest);
  const frames = 1 + stage.chance.below(5);
  stage.weather.scheduleBitFlips(from, to, frames);
  return `one bit flips in each of ${frames} frames from node ${from} to node ${to}`;
};

export const clientCut: Fault = (stage) => {
  const victim = stage.chance.pick(stage.replicas);
  const clients = stage.chance.chance(0.5) ? stage.clientIds : stage.chance.subset(stage.clientIds, 0.5);
  stage.clients.cut(victim.id, clients);
  stage.later(span(stage), () => stage.clients.mend(victim.id));
  return `clients ${clients} cannot reach node ${victim.id}`;
};

export const clientReset: Fault = (stage) => {
  const client = stage.chance.pick(stage.clientIds);
  stage.clients.reset(client);
  return `the connections of client ${client} break`;
};
