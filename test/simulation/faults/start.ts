// Disk faults during a node's start. A start takes no virtual time, so no other fault can interrupt it: neither the
// formatting of a new data directory, nor the recovery after a crash.
import type { Prng } from '../../../ts/simulation/prng.js';
import type { DiskFault } from '../../../ts/storage/index.js';
import { failMemoryDiskOperation } from '../../support/memory-disks.js';
import type { SimulatedNode } from '../node.js';
import type { SimulationContext } from './context.js';

/** A little more than the file operations of a typical start. A fault that the start does not reach hits soon after. */
const START_OPERATIONS = 55;
const START_FAULTS: readonly DiskFault[] = ['power-loss', 'power-loss', 'power-loss', 'error', 'full', 'short'];

/** Called just before each start. Sometimes makes one of its file operations fail, and then describes that fault. */
export function disturbStart(sim: SimulationContext, prng: Prng, node: SimulatedNode): string | null {
  if (sim.isHealed || !prng.chance(sim.options.startFaultRate)) return null;
  const fault = prng.pick(START_FAULTS);
  const operationNumber = 1 + prng.below(START_OPERATIONS);
  sim.expectFailure(node, fault);
  failMemoryDiskOperation(node.memoryName, operationNumber, fault);
  return `disk operation ${operationNumber} of the start on machine ${node.machineId} fails: ${fault}`;
}
