import { randomInt } from 'node:crypto';
import type { Bytes } from '../base/bytes.js';
import { demandKnownOptions } from '../base/known-options.js';
import { KiB, UINT32_MAX } from '../base/limits.js';
import { demandInteger } from '../client/options.js';
import { COMMAND_BYTES_MAX } from '../engine/batch.js';
import type { StateMachine } from '../engine/state-machine.js';
import type { Chance } from './chance.js';

/** docs/engine.md tells what each one does. */
export const FAULTS = ['crash', 'blackout', 'partition', 'pause', 'loss', 'stall', 'lead', 'replace'] as const;
export type Fault = (typeof FAULTS)[number];

/** Chance that follows from the seed. */
export type Dice = Pick<Chance, 'next' | 'below' | 'between' | 'chance' | 'pick'>;

export interface SimulationOptions<M extends StateMachine = StateMachine> {
  /** Makes a new one, in its first state. */
  stateMachine(): M;
  /** Makes the next command that somebody proposes. */
  command(dice: Dice): Bytes;
  /** Makes the next question. Default: none are asked. */
  question?(dice: Dice): Parameters<M['query']>[0];
  /** Throws, or returns false, if the state is wrong. Called after every batch and every restore. */
  invariant?(machine: M): unknown;
  /** What has to be equal on all replicas, compared after every batch. Default: the bytes of their snapshots, compared in the end. */
  state?(machine: M): unknown;
  /** 0 to 2^32 - 1. The same seed gives the same run. Default: a random one. */
  readonly seed?: number | undefined;
  /** 1 to 7. Default 3. */
  readonly replicas?: number | undefined;
  /** Virtual time with load and faults. Default 10,000. */
  readonly durationMs?: number | undefined;
  /** Default: all. */
  readonly faults?: readonly Fault[] | undefined;
  /** No command is longer. The files of the log are made as small as that allows, so that it is cut often. Default 1,024. */
  readonly commandBytesMax?: number | undefined;
  /** Is told what happens, line by line. */
  log?(line: string): void;
}

/** What a run has done. */
export interface SimulationReport {
  readonly seed: number;
  /** Equal for runs in which the same happened. */
  readonly trace: string;
  /** Commands that were applied, and those of them whose caller got the result. */
  readonly applied: number;
  readonly acknowledged: number;
  readonly answered: number;
  /** Calls of `snapshot` and `restore` by replicas. */
  readonly snapshots: number;
  readonly restores: number;
  /** How often a replica got all data from another one, as the log was cut. */
  readonly transfers: number;
  readonly faults: Readonly<Partial<Record<Fault, number>>>;
}

type Defaulted = 'seed' | 'replicas' | 'durationMs' | 'faults' | 'commandBytesMax';
export type Settings = SimulationOptions & { readonly [N in Defaulted]: NonNullable<SimulationOptions[N]> };

/** In front of each command stands its number. */
export const ID_BYTES = 4;

/** @throws TypeError, RangeError, EraftError ERAFT_CONFIG */
export function settingsOf(o: SimulationOptions): Settings {
  if (typeof o?.stateMachine !== 'function' || typeof o.command !== 'function')
    throw new TypeError('simulate needs two functions: { stateMachine: () => new Yours(), command: (dice) => bytes }');
  const { seed = randomInt(UINT32_MAX), replicas = 3, durationMs = 10_000, faults = FAULTS, commandBytesMax = KiB } = o;
  const values = { seed, replicas, durationMs, faults, commandBytesMax };
  const names = ['stateMachine', 'command', 'question', 'invariant', 'state', 'log', ...Object.keys(values)];
  demandKnownOptions('simulate', o, '', { '': names });
  demandInteger(seed, 'seed', 0, UINT32_MAX);
  demandInteger(replicas, 'replicas', 1, 7);
  demandInteger(durationMs, 'durationMs', 1);
  demandInteger(commandBytesMax, 'commandBytesMax', 1, COMMAND_BYTES_MAX - ID_BYTES);
  const other = faults.find((fault) => !FAULTS.includes(fault));
  if (other !== undefined) throw new RangeError(`there is no fault '${other}'; there are ${FAULTS.join(', ')}`);
  return { ...o, ...values };
}
