// The scenarios to measure: each workload at several concurrency levels.
import { UsageError } from '../lib/errors.js';

export const WORKLOADS = ['put', 'put-steady', 'get-linearizable', 'get-linearizable-1m', 'get-stale'] as const;
export type Workload = (typeof WORKLOADS)[number];

export const KEY_BYTES = 8;
export const VALUE_BYTES = 256;
/** Puts per second in `put-steady`. The rate is so low that each put finds the servers idle. */
const STEADY_RATE = 500;

export interface Scenario {
  readonly workload: Workload;
  /** The number of callers. Each has one operation in flight. */
  readonly inFlight: number;
  /** The number of connections that the callers share. */
  readonly connections: number;
  readonly keys: number;
  /**
   * Operations per second, as an open loop. By default the load is a closed loop: each response triggers the next
   * request.
   */
  readonly rate?: number;
}

export const isPut = ({ workload }: Scenario): boolean => workload === 'put' || workload === 'put-steady';

const IN_FLIGHT: Readonly<Record<Workload, readonly number[]>> = {
  put: [1, 8, 64, 1000],
  'put-steady': [8],
  'get-linearizable': [1, 64, 1000],
  'get-stale': [1, 1000],
  'get-linearizable-1m': [1000], // Runs last, because it leaves the store larger.
};

export const IN_FLIGHT_CHOICES: readonly number[] = [...new Set(Object.values(IN_FLIGHT).flat())].sort((a, b) => a - b);

/** Each caller has its own connection, up to a limit of 100 connections. */
const connectionsFor = (inFlight: number): number => Math.min(inFlight, 100);

/**
 * @param inFlight - Selects the scenarios with these concurrency levels.
 * @throws UsageError if no scenario matches.
 */
export function buildScenarios(
  workloads: readonly Workload[],
  inFlight: readonly number[] = IN_FLIGHT_CHOICES,
): Scenario[] {
  const order = Object.keys(IN_FLIGHT) as Workload[];
  const scenarios = order
    .filter((workload) => workloads.includes(workload))
    .flatMap((workload) =>
      IN_FLIGHT[workload]
        .filter((count) => inFlight.includes(count))
        .map((count) => ({
          workload,
          inFlight: count,
          connections: connectionsFor(count),
          keys: workload === 'get-linearizable-1m' ? 1_000_000 : 100_000,
          ...(workload === 'put-steady' && { rate: STEADY_RATE }),
        })),
    );
  if (scenarios.length > 0) return scenarios;
  throw new UsageError(`no scenario runs ${workloads.join(', ')} with ${inFlight.join(', ')} in flight`);
}
