// Controls the load of a worker process, and turns what it measures into samples.
import type { Measurement } from '../../ts/cli/bench/measure.js';
import { BenchError } from '../lib/errors.js';
import { type Roles, trackThreads, waitUntilIdle } from '../lib/usage.js';
import { type Remote, startWorker } from '../lib/worker.js';
import { sum } from '../runner/samples.js';
import { CLIENT_CPU, type Context, CPU, type Figures, P50, P99, RATE, type Sample } from '../runner/scenario.js';
import { type Credentials, EraftCluster } from './eraft-cluster.js';
import {
  connectClients,
  type DataSet,
  type Extent,
  keyAt,
  type Load,
  type LoadMethods,
  type Operation,
} from './load.js';

/** The lengths of the shorter phases of a warm-up, as shares of its main phase. Each takes a few seconds. */
const WARMUP_SHARES = { fewCallers: 1 / 40, oneCaller: 1 / 150 };
/** A warm-up is a number of operations, which would take too long at a lower rate. */
const WARMUP_RATE_MIN = 1_000;

/** What a load has achieved, whichever program generated it. */
export interface Outcome {
  readonly operations: number;
  readonly figures: Figures;
}

/** @throws BenchError if an operation failed or none completed, because failures are often faster than successes. */
export function assertSucceeded({ errors, operations }: Measurement): void {
  if (Object.keys(errors).length > 0) throw new BenchError(`operations failed: ${JSON.stringify(errors)}`);
  if (operations === 0) throw new BenchError('no operation completed');
}

/**
 * Latency counts from the time at which an operation was due. A mixed load has figures such as `get p99, ms`.
 *
 * @throws BenchError if an operation failed.
 */
export function outcomeOf(measurement: Measurement): Outcome & { readonly maxMs: number } {
  assertSucceeded(measurement);
  const { operations, seconds, kinds } = measurement;
  const figures: Record<string, number> = { [RATE]: operations / seconds };
  for (const [kind, { latency }] of Object.entries(kinds)) {
    const prefix = Object.keys(kinds).length > 1 ? `${kind} ` : '';
    figures[prefix + P50] = (latency?.percentilesUs.p50 ?? Number.NaN) / 1_000;
    figures[prefix + P99] = (latency?.percentilesUs.p99 ?? Number.NaN) / 1_000;
  }
  const maxUs = Math.max(...Object.values(kinds).map(({ latency }) => latency?.maxUs ?? Number.NaN));
  return { operations, figures, maxMs: maxUs / 1_000 };
}

/**
 * Adds the CPU time per operation to the outcome of `run`. It includes the work that a load leaves behind, such as a
 * follower's apply or a compaction, which would otherwise also disturb the next measurement.
 */
export async function measureCpu(roles: Roles, run: () => Promise<Outcome>, idleTimeoutMs?: number): Promise<Sample> {
  const readThreads = trackThreads(roles);
  const { operations, figures } = await run();
  await waitUntilIdle(Object.values(roles).flat(), idleTimeoutMs);
  const threads = Object.entries(readThreads()).map(([name, micros]) => [name, micros / operations] as const);
  const total = (ofClient: boolean): number =>
    sum(threads.filter(([name]) => name.startsWith('client:') === ofClient).map(([, micros]) => micros));
  return {
    figures: { ...figures, [CPU]: total(false), ...(roles.client && { [CLIENT_CPU]: total(true) }) },
    threads: Object.fromEntries(threads),
  };
}

export class Driver {
  readonly worker: Remote<LoadMethods>;
  readonly #roles: () => Promise<Roles>;
  readonly #warmOperations = new Set<Operation>();
  readonly #warmLoads = new Set<Load>();

  /** @param roles - Returns the processes whose CPU time counts. */
  constructor(worker: Remote<LoadMethods>, roles: () => Promise<Roles>) {
    this.worker = worker;
    this.#roles = roles;
  }

  /** Starts a worker with the client of the context's build. */
  static async connect(
    { workspace, build }: Context,
    cluster: EraftCluster,
    data: DataSet,
    credentials: Credentials = cluster.credentials,
  ): Promise<Driver> {
    const leader = cluster.endpoint(await cluster.leader());
    const endpoints = [leader, ...cluster.endpoints.filter((endpoint) => endpoint !== leader)];
    const module = new URL('load.js', import.meta.url).href;
    const worker = await startWorker(workspace, module, connectClients, build, endpoints, credentials, data);
    return new Driver(worker, async () => ({ ...(await cluster.roles()), client: [worker.pid] }));
  }

  /** Writes keys, and waits for the background work that this causes. */
  async fill(keys: number): Promise<void> {
    assertSucceeded(await this.worker.write(keys));
    await waitUntilIdle(Object.values(await this.#roles()).flat(), 300_000);
  }

  async run(load: Load, extent: Extent): Promise<ReturnType<typeof outcomeOf>> {
    return outcomeOf(await this.worker.run(load, extent));
  }

  /** Runs a load for as long as `work` takes, and returns the results of both. */
  async runDuring<T>(load: Load, work: () => Promise<T>): Promise<[T, ReturnType<typeof outcomeOf>]> {
    await this.run({ ...load, rate: undefined }, { operations: 1 }); // opens the connections
    return Promise.all([work().finally(this.worker.stop), this.run(load, { seconds: Infinity })]);
  }

  /** Measures a load, after a warm-up if it is new. */
  async measure(load: Load, { seconds, warmup }: Context): Promise<Sample> {
    await this.warmUp(load, warmup);
    return measureCpu(await this.#roles(), () => this.run(load, { seconds }));
  }

  /**
   * V8 optimizes a function after a number of calls, and much of a node's code runs once per batch. The warm-up of an
   * operation therefore begins with few callers, whose batches are small and frequent. It ends with the load itself,
   * in which more callers form larger batches, and so need more operations.
   */
  async warmUp(load: Load, operations: number): Promise<void> {
    if (this.#warmLoads.has(load)) return;
    const { callers, rate, keys } = load;
    const share = (fraction: number): Extent => ({ operations: Math.ceil(fraction * operations) });
    for (const operation of [load.operation, load.mixedWith]) {
      if (operation === undefined || this.#warmOperations.has(operation)) continue;
      await this.run({ operation, callers: 4 }, share(WARMUP_SHARES.fewCallers));
      await this.run({ operation, callers: 512, connections: 8 }, share(1));
      this.#warmOperations.add(operation);
    }
    // At a fixed rate, or on one contended key, batches stay small however many callers there are.
    const batchFactor = rate === undefined && keys !== 1 ? Math.sqrt(callers) : 1;
    await this.run(
      { ...load, rate: rate && Math.max(rate, WARMUP_RATE_MIN) },
      share(WARMUP_SHARES.oneCaller * batchFactor),
    );
    await waitUntilIdle(Object.values(await this.#roles()).flat());
    this.#warmLoads.add(load);
  }
}

/** Starts a cluster whose shards divide the data evenly, and writes every key once. */
export async function startFilledCluster(
  context: Context,
  data: DataSet,
  { nodes = 3, shards = 1, flags = [] as readonly string[] } = {},
): Promise<{ cluster: EraftCluster; driver: Driver }> {
  const cluster = await EraftCluster.start(context, { nodes, flags });
  if (shards > 1) {
    const client = await cluster.connect();
    await client.cluster.setSplitLimits({ load: null });
    // With more than three nodes, the first split reduces the number of replicas to three, which requires `force`.
    for (let i = 1; i < shards; i++)
      await client.cluster.split(keyAt(Math.floor((i * data.keys) / shards)), { force: true });
  }
  const driver = await Driver.connect(context, cluster, data);
  await driver.fill(data.keys);
  return { cluster, driver };
}

/** Sizes the runs of a program that takes a number of operations instead of a duration. */
export class RateEstimates {
  readonly #rates = new Map<string, number>();

  /** Returns the number of operations that take about `seconds`. The trial runs also serve as a warm-up. */
  async operationsFor(name: string, seconds: number, minimum: number, run: (count: number) => Promise<Outcome>) {
    for (let count = minimum; !this.#rates.has(name); count *= 4) {
      const rate = (await run(count)).figures[RATE] as number;
      if (count / rate >= Math.min(seconds, 1) / 2) this.#rates.set(name, rate);
    }
    return Math.max(minimum, Math.round((this.#rates.get(name) as number) * seconds));
  }

  /** Replaces an estimate by the rate of a full run. A trial with cold caches would make all runs too short. */
  update(name: string, { figures }: Pick<Outcome, 'figures'>): void {
    this.#rates.set(name, figures[RATE] as number);
  }
}
