// Keeps a node down for so long that the cluster replaces its replicas without an operator.
import type { Prng } from '../../../ts/simulation/prng.js';
import type { SimulationContext } from '../faults/context.js';
import type { SimulatedNode } from '../node.js';
import type { ProcessSupervisor } from '../process-supervisor.js';

/** The mean times for which the node stays down after `replaceAfterMs`: during its replacement, or beyond it. */
const EXTRA_DOWN_MS = [300, 3_000];
/** An outage that begins this late may last until the liveness phase has checked the replacement. */
const FINAL_WINDOW_MS = 6_000;

/** Returns a line for the trace. While the node is in `keptDown`, no other fault or restart starts it. */
export function startLongOutage(
  sim: SimulationContext,
  supervisor: ProcessSupervisor,
  prng: Prng,
  victim: SimulatedNode,
): string {
  const downMs = sim.options.replaceAfterMs + prng.exponential(prng.pick(EXTRA_DOWN_MS));
  supervisor.keptDown = [victim];
  sim.killAndRestart(victim, prng.pick(['power', 'process']), downMs);
  if (sim.now() > sim.options.safetyMs - FINAL_WINDOW_MS && prng.chance(0.7))
    return `node ${victim.id} is down until the faults have ended`;
  sim.schedule(downMs, () => {
    if (sim.isHealed) return;
    supervisor.keptDown = [];
    supervisor.start(victim);
  });
  return `node ${victim.id} is down for ${downMs.toFixed(0)} ms`;
}
