/**
 * Tests your own state machine in a simulated cluster with injected faults. Runs use virtual time and are reproducible
 * from a seed. See docs/tutorials/state-machine.md.
 *
 * @module eraft/simulation
 */
export { type SimulationCheck, SimulationFailure } from './simulation/failure.js';
export {
  FAULTS,
  type Fault,
  type SeededRandom,
  type SimulationOptions,
  type SimulationReport,
} from './simulation/options.js';
export { simulate } from './simulation/simulate.js';
