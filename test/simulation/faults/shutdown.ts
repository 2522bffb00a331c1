// Clean shutdowns, as after SIGTERM: the node transfers its leaderships and drains its listeners before it stops.
import type { SimulatedNode } from '../node.js';
import { drawFaultDuration, type Fault, pickPreferringLeader, type SimulationContext } from './context.js';

const POLL_MS = 50;
/** A rolling restart moves on after this long, because other faults may keep a node from returning. */
const RESTART_TIMEOUT_MS = 5_000;

export const shutdown: Fault = (sim) => {
  const victim = pickPreferringLeader(sim);
  if (victim === null) return null;
  sim.shutDownAndRestart(victim, drawFaultDuration(sim));
  return `node ${victim.id} shuts down`;
};

/** Restarts one node after the other. This is slow to simulate, so it starts only once in a run. */
export const rollingRestart: Fault = (sim) => {
  if (sim.faultCount('rolling-restart') > 0) return null;
  const nodes = sim.prng.shuffled(sim.nodes);
  restartInTurn(sim, nodes);
  return `nodes ${nodes.map(({ id }) => id)} restart one after the other`;
};

function restartInTurn(sim: SimulationContext, [node, ...remaining]: readonly SimulatedNode[]): void {
  if (node === undefined) sim.report({ event: 'rolling-restart-finished' });
  if (node === undefined || sim.isHealed) return;
  const oldProcess = node.kvNode;
  const deadline = sim.now() + RESTART_TIMEOUT_MS;
  sim.shutDownAndRestart(node, sim.prng.exponential(0.2 * sim.options.electionTimeoutMs));
  const poll = (): void => {
    const isBack = node.kvNode !== oldProcess && node.kvNode?.service.canReachLeader === true;
    if (isBack || sim.now() > deadline) restartInTurn(sim, remaining);
    else sim.schedule(POLL_MS, poll);
  };
  poll();
}
