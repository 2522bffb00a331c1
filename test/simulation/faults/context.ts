import type { Prng } from '../../../ts/simulation/prng.js';
import type { ClientNetwork } from '../client-network.js';
import type { Cluster } from '../cluster.js';
import type { InjectedFault } from '../expected-failures.js';
import type { FaultBudget } from '../fault-budget.js';
import type { CorruptingNetworkFaults } from '../network-faults.js';
import type { SimulatedNode } from '../node.js';
import type { RunOptions } from '../run-options.js';
import type { FaultName } from './names.js';

/** An event that the simulator reports to a test, so that the test can check which situations a run reached. */
export interface RunEvent {
  /** A fixed name by which tests select the event. The simulator defines it, or copies it from a node's log line. */
  readonly event: string;
  readonly [field: string]: unknown;
}

/**
 * The view of a running simulation that is given to faults, and to the simulated operators that change the cluster's
 * membership (../members/).
 */
export interface SimulationContext {
  readonly options: RunOptions;
  readonly prng: Prng;
  readonly cluster: Cluster;
  readonly nodes: readonly SimulatedNode[];
  /** Delays and corrupts messages between nodes. */
  readonly networkFaults: CorruptingNetworkFaults;
  readonly clientNetwork: ClientNetwork;
  readonly clientIds: readonly number[];
  /** Limits the faults that destroy data, so that the cluster can always recover. */
  readonly faultBudget: FaultBudget;
  /** The nodes at which the fault that is being injected is aimed. Empty if it may hit any node. */
  readonly targets: readonly SimulatedNode[];
  /** True once the safety phase has ended. */
  readonly isHealed: boolean;
  /** Returns how often the fault has been injected. */
  faultCount(name: FaultName): number;
  /** Injects a further fault. Returns false if it has found no node to affect, or the safety phase has ended. */
  injectFault(name: FaultName): boolean;
  /** Returns the virtual time in ms. */
  now(): number;
  schedule(ms: number, run: () => void): void;
  /** Queues an asynchronous task, which completes before virtual time advances. */
  enqueueTask(run: () => Promise<void>): void;
  /** Ends the node's process, by a power failure (`power`) or a graceful stop (`process`), and restarts it later. */
  killAndRestart(node: SimulatedNode, mode: 'power' | 'process', restartAfterMs: number): void;
  /** Like a graceful stop, but the node first transfers its leaderships and drains its listeners. */
  shutDownAndRestart(node: SimulatedNode, restartAfterMs: number): void;
  /**
   * Records an injected disk fault, so that the run does not fail if the fault stops the node or prevents its restart.
   */
  expectFailure(node: SimulatedNode, fault: InjectedFault): void;
  /** Passes the event to the test that observes this run, if there is one. */
  report(event: RunEvent): void;
}

/**
 * Injects a fault and schedules its end. Returns a description for the run's event log, or null if there was no
 * suitable target.
 */
export type Fault = (sim: SimulationContext) => string | null;

/** The protocols besides Raft repeat their messages, and forget those of a silent peer, within this range of times. */
const PROTOCOL_TIMEOUTS_MS = [1_500, 3_500] as const;

/**
 * Draws a fault's duration in ms. It is often shorter than an election timeout, and sometimes much longer. A fault that
 * is aimed at an operation often outlasts the timeouts of that operation.
 */
export function drawFaultDuration(sim: SimulationContext): number {
  const { prng, options } = sim;
  if (sim.targets.length > 0 && prng.chance(0.5)) return prng.between(...PROTOCOL_TIMEOUTS_MS);
  return prng.exponential(options.electionTimeoutMs * prng.pick([0.3, 2, 6]));
}

/** Picks a random node, or target, that is running and has its storage open. Returns null if there is none. */
export function pickRunning(sim: SimulationContext): SimulatedNode | null {
  const running = (sim.targets.length > 0 ? sim.targets : sim.nodes).filter(
    (node) => node.running && node.storage !== null,
  );
  return running.length === 0 ? null : sim.prng.pick(running);
}

/**
 * Picks a running node: with probability 0.5 the leader of the meta group (the Raft group with the cluster's metadata)
 * if there is one, and otherwise a random node. Targets take precedence.
 */
export function pickPreferringLeader(sim: SimulationContext): SimulatedNode | null {
  const leaderId = sim.cluster.leader();
  if (leaderId !== 0 && sim.targets.length === 0 && sim.prng.chance(0.5)) return sim.cluster.node(leaderId);
  return pickRunning(sim);
}
