// Faults of the store, the RocksDB database that holds a node's applied state.
import type { StoreDamage } from '../../support/memory-disks.js';
import type { SimulatedNode } from '../node.js';
import { drawFaultDuration, type Fault, pickPreferringLeader, type SimulationContext } from './context.js';

/**
 * How many consecutive writes fail. The node retries a failed write several times, so it survives 1 or 3 failures, but
 * 1,000 stop it.
 */
const FAILED_WRITE_COUNTS = [1, 3, 1_000] as const;

function failStoreOperations(sim: SimulationContext, writes: number, flushes: number): string | null {
  const victim = pickPreferringLeader(sim);
  if (victim === null) return null;
  const { memoryName } = victim;
  sim.expectFailure(victim, 'store');
  victim.failStore(writes, flushes);
  sim.schedule(drawFaultDuration(sim), () => {
    // End the fault, unless the node has received another in-memory disk, which has another name, in the meantime.
    if (victim.memoryName === memoryName) victim.failStore(/* writes */ 0, /* flushes */ 0);
  });
  return `the store of node ${victim.id} fails the next ${writes} writes and ${flushes} flushes`;
}

export const failedStoreWrite: Fault = (sim) =>
  failStoreOperations(sim, sim.prng.pick(FAILED_WRITE_COUNTS), /* flushes */ 0);
export const failedFlush: Fault = (sim) => failStoreOperations(sim, /* writes */ 0, /* flushes */ 1);

export function drawStoreDamage({ prng }: SimulationContext): StoreDamage {
  return prng.pick(['manifest', 'compaction', { prefix: '' }, { prefix: '' }] as const);
}

export function corruptStore(sim: SimulationContext, victim: SimulatedNode, damage: StoreDamage): string {
  victim.damageStore(damage);
  if (damage === 'manifest') sim.killAndRestart(victim, 'power', drawFaultDuration(sim));
  return `the store of node ${victim.id} is damaged: ${JSON.stringify(damage)}`;
}

/** Damages one store of an otherwise healthy cluster. ../overlaps/starters.ts damages several, at any time. */
export const damageStore: Fault = (sim) => {
  const victim = pickPreferringLeader(sim);
  if (victim === null || !sim.faultBudget.canLoseDisk(victim)) return null;
  return corruptStore(sim, victim, drawStoreDamage(sim));
};

/** Makes the damaged file readable again. The node finds that out at its next start. */
export function withdrawStoreDamage(sim: SimulationContext, node: SimulatedNode): void {
  node.damageStore(undefined);
  sim.killAndRestart(node, 'power', /* restartAfterMs */ 1);
  sim.report({ event: 'store-damage-withdrawn' });
}
