import { randomInt } from 'node:crypto';
import type { Bytes } from '../base/bytes.js';
import { assertKnownOptions } from '../base/known-options.js';
import { KiB, UINT32_MAX } from '../base/limits.js';
import { validateInteger } from '../client/options.js';
import { COMMAND_BYTES_MAX } from '../state-machine/batch.js';
import type { StateMachine } from '../state-machine/state-machine.js';
import type { Prng } from './prng.js';

/**
 * All faults that a simulation can inject.
 *
 * - `crash`: one node loses power. Writes that were not synced are lost or torn.
 * - `blackout`: all nodes lose power at once.
 * - `partition`: one node is cut off from some or all peers, in one or both directions.
 * - `pause`: one process is suspended.
 * - `loss`: messages are dropped, duplicated and reordered.
 * - `stall`: one node's disk hangs.
 * - `lead`: leadership is transferred.
 * - `replace`: a new node replaces an existing one.
 */
export const FAULTS = ['crash', 'blackout', 'partition', 'pause', 'loss', 'stall', 'lead', 'replace'] as const;
/** The name of one of the {@link FAULTS}. */
export type Fault = (typeof FAULTS)[number];

/**
 * A random generator that is derived from the simulation's seed. Use it instead of `Math.random()`, so that runs are
 * reproducible.
 *
 * @interface
 */
export type SeededRandom = Pick<Prng, 'next' | 'below' | 'between' | 'chance' | 'pick'>;

/**
 * Options for `simulate`. The functions must be deterministic and must not wait for real time.
 *
 * @typeParam M - Your state machine's type.
 */
export interface SimulationOptions<M extends StateMachine = StateMachine> {
  /**
   * Returns a new instance of your state machine. If it has a `Symbol.dispose` method, that is called before the node's
   * next instance starts, and at the end of the run.
   *
   * @param node.dir - A temporary directory for state on disk. It is empty at first, and survives the node's restarts.
   *   Use it only with synchronous calls. A crash does not drop unsynced writes from it.
   */
  stateMachine(node: { readonly dir: string }): M;
  /** Returns the next command to propose, of at most `commandBytesMax` bytes. */
  command(random: SeededRandom): Bytes;
  /**
   * Returns the next query to run. If the state machine's `query` throws, the exception counts as the query's result
   * when results are checked. Default: no queries are run.
   */
  query?(random: SeededRandom): Parameters<M['query']>[0];
  /**
   * Checks the state after every call of `apply`, and after every restore from a snapshot. It must be
   * synchronous, and must throw or return false if the state is invalid.
   */
  invariant?(stateMachine: M): unknown;
  /**
   * Returns the data that must be equal on all nodes, which is compared at the same times. Return plain data,
   * because `#private` fields are not compared. Default: only the snapshot bytes are compared, at the end of the run.
   */
  state?(stateMachine: M): unknown;
  /** An integer from 0 to 2^32 - 1. The same seed produces the same run. Default: a random seed. */
  readonly seed?: number | undefined;
  /** The number of nodes, from 1 to 7. Default: 3. */
  readonly nodes?: number | undefined;
  /** How long the workload and faults run, in milliseconds of virtual time. Default: 10,000. */
  readonly durationMs?: number | undefined;
  /** The faults to inject. Default: all {@link FAULTS}. */
  readonly faults?: readonly Fault[] | undefined;
  /**
   * The maximum size of a command in bytes, up to 1,048,552 (just under 1 MiB). A smaller value makes the simulator use
   * smaller log files, so that the log is compacted more often. Default: 1,024.
   */
  readonly commandBytesMax?: number | undefined;
  /** Receives one line for each fault, node start and restore, prefixed with the virtual time. */
  log?(line: string): void;
}

/** The statistics of a successful simulation. */
export interface SimulationReport {
  /** The seed of the run. */
  readonly seed: number;
  /** A hash of the run's events. Identical runs have the same hash. */
  readonly trace: string;
  /** The number of commands that were applied. */
  readonly applied: number;
  /** The number of commands whose caller received the result. */
  readonly acknowledged: number;
  /** The number of queries that returned a result. */
  readonly completedQueries: number;
  /** How often replicas called the state machine's `snapshot` method. */
  readonly snapshots: number;
  /** How often replicas called the state machine's `restore` method. */
  readonly restores: number;
  /**
   * The number of snapshots that were sent to a lagging replica and installed there, because the log entries that it
   * needed were compacted.
   */
  readonly transfers: number;
  /** How often each fault was injected. */
  readonly faults: Readonly<Partial<Record<Fault, number>>>;
}

type Defaulted = 'seed' | 'nodes' | 'durationMs' | 'faults' | 'commandBytesMax';
export type SimulationSettings = SimulationOptions & { readonly [N in Defaulted]: NonNullable<SimulationOptions[N]> };

/** The size of the id that the simulator prepends to each command. */
export const COMMAND_ID_BYTES = 4;

/**
 * Validates the options and applies the defaults.
 *
 * @throws TypeError, RangeError or ERAFT_CONFIG
 */
export function resolveSettings(options: SimulationOptions): SimulationSettings {
  if (typeof options?.stateMachine !== 'function' || typeof options.command !== 'function')
    throw new TypeError(
      'simulate requires two functions: { stateMachine: () => new MyMachine(), command: (random) => bytes }',
    );
  const {
    seed = randomInt(UINT32_MAX),
    nodes = 3,
    durationMs = 10_000,
    faults = FAULTS,
    commandBytesMax = KiB,
  } = options;
  const values = { seed, nodes, durationMs, faults, commandBytesMax };
  const names = ['stateMachine', 'command', 'query', 'invariant', 'state', 'log', ...Object.keys(values)];
  assertKnownOptions('simulate', options, '', { '': names });
  validateInteger(seed, 'seed', 0, UINT32_MAX);
  validateInteger(nodes, 'nodes', 1, 7);
  validateInteger(durationMs, 'durationMs', 1);
  validateInteger(commandBytesMax, 'commandBytesMax', 1, COMMAND_BYTES_MAX - COMMAND_ID_BYTES);
  const unknownFault = faults.find((fault) => !FAULTS.includes(fault));
  if (unknownFault !== undefined)
    throw new RangeError(`unknown fault '${unknownFault}'; the valid faults are ${FAULTS.join(', ')}`);
  return { ...options, ...values };
}
