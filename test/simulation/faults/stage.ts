import type { Prng } from '../../../ts/simulation/chance.js';
import type { NetworkFaults } from '../../../ts/simulation/weather.js';
import type { Atlas } from '../atlas.js';
import type { ClientNetwork } from '../client-network.js';
import type { Cluster } from '../cluster.js';
import type { Trouble } from '../excuses.js';
import type { RunOptions } from '../options.js';
import type { Replica } from '../replica.js';

/** Something that happened in a run, for tests that check what a run covers. */
export interface RunEvent {
  /** A stable name: one of the simulator's, or the `event` field of a log line. */
  readonly event: string;
  readonly [field: string]: unknown;
}

/** The view of a running simulation that faults and simulated operators use. */
export interface Stage {
  readonly options: RunOptions;
  readonly chance: Prng;
  readonly cluster: Cluster;
  readonly replicas: readonly Replica[];
  readonly weather: NetworkFaults;
  readonly clients: ClientNetwork;
  readonly clientIds: readonly number[];
  readonly atlas: Atlas;
  /** Returns the virtual time in ms. */
  now(): number;
  later(ms: number, run: () => void): void;
  /** Queues an asynchronous task, which completes before virtual time advances. */
  task(run: () => Promise<void>): void;
  /** Ends the node's process, by a power failure (`power`) or a graceful stop (`process`), and restarts it later. */
  fell(replica: Replica, how: 'power' | 'process', ms: number): void;
  /** Records an injected disk fault, so that a resulting failure of the node or of its startup is not a violation. */
  expectFailure(replica: Replica, trouble: Trouble): void;
  /** Passes the event to the test that observes this run, if there is one. */
  report(event: RunEvent): void;
}

/**
 * Injects a fault and schedules its end. Returns a description for the trace, or null if there was no suitable target.
 */
export type Fault = (stage: Stage) => string | null;

/** Draws a fault's duration in ms. It is often shorter than an election timeout, and sometimes much longer. */
export function span(stage: Stage): number {
  const { chance, options } = stage;
  return chance.exponential(options.electionTimeoutMs * chance.pick([0.3, 2, 6]));
}

export function pickRunning(stage: Stage): Replica | null {
  const running = stage.replicas.filter((replica) => replica.running && replica.storage !== null);
  return running.length === 0 ? null : stage.chance.pick(running);
}

/** Picks the leader with probability 0.5, and otherwise a random running node. */
export function pickImportant(stage: Stage): Replica | null {
  const leader = stage.cluster.leader();
  if (leader !== 0 && stage.chance.chance(0.5)) return stage.cluster.process(leader);
  return pickRunning(stage);
}
