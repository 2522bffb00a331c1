// The order of the endurance test: five nodes with eight shards serve continuous workloads while events (faults and
// maintenance operations, see events.ts) happen one at a time. docs/internals/testing.md lists what is verified.
import assert from 'node:assert/strict';
import { appendFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import { Prng } from '../../ts/simulation/prng.js';
import { Backups } from './backups.js';
import { CALL_TIMEOUT_MS, type EnduranceCluster, MACHINE_COUNT, type Machine } from './cluster.js';
import {
  EVENT_TIMEOUT_MS,
  type EventContext,
  FATAL_EVENTS,
  NON_FATAL_EVENTS,
  upgrade,
  waitUntilHealthy,
} from './events.js';
import { JobQueue } from './job-queue.js';
import { Latency } from './latency.js';
import { assertLeasesAreUsed, READ_LEASE_MS, startLeaseReaders } from './lease-reads.js';
import { Loops } from './loops.js';
import { compareReplicas, waitForBackgroundChecks } from './replica-checks.js';
import type { Report } from './report.js';
import { Resources } from './resources.js';
import { contentsOf, verifyState } from './state.js';
import { SHARD_PREFIXES, Workloads } from './workloads.js';
import { WriteCounts } from './write-counts.js';

export interface EnduranceOptions {
  readonly seed: number;
  /** New rounds start until this time has passed, and at least one round runs. */
  readonly minutes: number;
  /**
   * The upper bound of a fault's random duration. A fault also lasts until the workloads have made progress despite it.
   */
  readonly faultMsMax: number;
  readonly fullBackupEveryMs: number;
}

/** The number of clients that run workloads. One more client is opened for administration. */
const WORKLOAD_CLIENT_COUNT = 3;
/** One of this many rounds runs without read leases, as a cluster does by default. */
const LEASE_CYCLE_ROUNDS = 3;
/** Background checks use only 2% of a core. */
const BACKGROUND_CHECKS_TIMEOUT_MS = 900_000;

export class EnduranceRun {
  readonly #options: EnduranceOptions;
  readonly #report: Report;
  readonly #context: EventContext;
  readonly #prng: Prng;
  readonly #counts = new WriteCounts();
  readonly #loops: Loops;
  readonly #workloads: Workloads;
  readonly #jobs: JobQueue;
  readonly #backups: Backups;
  readonly #resources: Resources;
  readonly #latency: Latency;
  readonly #eventLoopDelay = monitorEventLoopDelay({ resolution: 50 });
  readonly #startedAt = performance.now();

  /** @param cluster - Must have been prepared by `formShards`. */
  constructor(options: EnduranceOptions, report: Report, cluster: EnduranceCluster, adminClient: Client) {
    const counts = this.#counts;
    this.#options = options;
    this.#report = report;
    this.#context = { cluster, adminClient, holdFault: () => this.#holdFault() };
    this.#prng = new Prng(options.seed, 'events');
    this.#loops = new Loops(report, new Prng(options.seed, 'pauses'));
    this.#workloads = new Workloads(this.#loops, counts, new Prng(options.seed, 'users'));
    this.#jobs = new JobQueue(cluster, counts, report);
    this.#backups = new Backups({ cluster, adminClient, counts, report, fullEveryMs: options.fullBackupEveryMs });
    this.#resources = new Resources(cluster, report);
    this.#latency = new Latency(adminClient, new Prng(options.seed, 'latency'), report);
  }

  /** Failures go to the report. Rejects only if the cluster does not recover from an event. */
  async run(): Promise<void> {
    this.#eventLoopDelay.enable();
    try {
      await this.#event('start the workloads', () => this.#startWorkloads());
      await this.#event('upgrade', () => upgrade(this.#context));
      for (let round = 1; round === 1 || this.#elapsedMinutes < this.#options.minutes; round++)
        await this.#round(round);
      await this.#verifyFinalState();
    } finally {
      await this.#step('check the growth of resources', () => this.#resources.checkGrowth());
      await this.#step('check the growth of latency', () => this.#latency.checkGrowth());
    }
  }

  get #elapsedMinutes(): number {
    return (performance.now() - this.#startedAt) / 60_000;
  }

  async #startWorkloads(): Promise<void> {
    const { cluster, adminClient } = this.#context;
    await adminClient.cluster.setReadLease(READ_LEASE_MS);
    const clients = await Promise.all(Array.from({ length: WORKLOAD_CLIENT_COUNT }, () => cluster.connect()));
    await this.#workloads.start(clients);
    startLeaseReaders(cluster, this.#loops, this.#counts, this.#report);
    this.#loops.start('job', () => this.#jobs.addAndCheck());
    await this.#jobs.waitForProgress();
    await this.#backups.enable();
  }

  /** Runs one event of every kind, and then verifies the replicas and the backups while the workloads continue. */
  async #round(round: number): Promise<void> {
    const { cluster, adminClient } = this.#context;
    const hasLeases = round % LEASE_CYCLE_ROUNDS !== 0;
    await this.#step(`round ${round}, with read leases ${hasLeases ? 'on' : 'off'}`, async () => {
      await adminClient.cluster.setReadLease(hasLeases ? READ_LEASE_MS : null);
      if (hasLeases) await assertLeasesAreUsed(cluster, this.#report);
    });
    for (const [name, event] of this.#prng.shuffled(Object.entries({ ...NON_FATAL_EVENTS, ...FATAL_EVENTS }))) {
      // Fatal events kill the node's process, so they spare the first node, whose resources are sampled.
      const machine = this.#chooseMachine(cluster.machines.slice(name in FATAL_EVENTS ? 1 : 0));
      const role = machine.id === adminClient.leader?.id ? ' (leader)' : '';
      await this.#event(`node ${machine.id}${role} ${name}`, () => event(this.#context, machine));
      this.#resources.sampleMemoryWithGarbage();
    }
    const healedAtMs = Date.now();
    await this.#step('wait for a new job to complete', () => this.#jobs.waitForProgress());
    await this.#step('compare the replicas', () => compareReplicas(adminClient, this.#report));
    await this.#step('restore a backup file', () => this.#backups.verifyFile());
    await this.#step('wait for a new restore point', () => this.#backups.waitForPointAfter(healedAtMs));
    await this.#step('verify the backup catalog', () => this.#backups.verifyCatalog());
    await this.#step('restore a random point', () => this.#backups.verifyPoint((points) => this.#prng.pick(points)));
    await this.#step('sample resources', () => this.#resources.sample());
    await this.#step('sample latency', () => this.#latency.sample());
    await this.#saveDiagnostics();
  }

  /** Prefers the meta group's leader, which writes the backups and serves BullMQ. */
  #chooseMachine(candidates: readonly Machine[]): Machine {
    const random = this.#prng.pick(candidates);
    const leader = candidates.find(({ id }) => id === this.#context.adminClient.leader?.id);
    return this.#prng.chance(1 / 3) ? (leader ?? random) : random;
  }

  async #event(name: string, event: () => Promise<void>): Promise<void> {
    await this.#step(name, event);
    const hasRecovered = await this.#step(`${name}: recovery`, async () => {
      await waitUntilHealthy(this.#context);
      await this.#workloads.waitForProgress();
    });
    this.#logProgress();
    assert.ok(hasRecovered, 'the cluster has not recovered, so the run ends early');
    this.#report.count('events');
  }

  async #holdFault(): Promise<void> {
    const duration = delay(this.#prng.below(this.#options.faultMsMax));
    const progress = this.#workloads.waitForProgress().then(() => true);
    if (!(await Promise.race([progress, delay(CALL_TIMEOUT_MS, false)]))) {
      this.#report.fail('availability', `a counter or its watch has made no progress for ${CALL_TIMEOUT_MS} ms`);
      await this.#saveDiagnostics();
    }
    await duration;
  }

  async #verifyFinalState(): Promise<void> {
    const { adminClient, cluster } = this.#context;
    const connections = { client: adminClient, redis: this.#jobs.connection };
    await this.#step('stop the workloads', () => this.#loops.stop().then(() => this.#workloads.waitForWatchers()));
    await this.#step('complete all jobs', () => this.#jobs.drain());
    const stoppedAtMs = Date.now();
    await this.#step('wait for the last restore point', () => this.#backups.waitForPointAfter(stoppedAtMs));
    await this.#step('restore the oldest point', () => this.#backups.verifyPoint((points) => points[0]));
    let contents: unknown;
    await this.#step('verify the final state', async () => {
      contents = await contentsOf(connections);
      await verifyState(connections, this.#counts, { startedAtMs: Date.now(), timeMs: Date.now() });
    });
    await this.#step('restore the last point', () => this.#backups.verifyPoint((points) => points.at(-1), contents));
    await this.#step('restore the last backup file', () => this.#backups.verifyFile(contents));
    const waitForChecks = () => waitForBackgroundChecks(adminClient, stoppedAtMs);
    await this.#step('wait for a background check of every group', waitForChecks, BACKGROUND_CHECKS_TIMEOUT_MS);
    await this.#step('compare the final replicas', () => compareReplicas(adminClient, this.#report));
    await cluster.restartCrashedNodes();
  }

  /** Returns whether `work` succeeded. Saves diagnostics if it or anything else has failed meanwhile. */
  async #step(name: string, work: () => unknown, timeoutMs = EVENT_TIMEOUT_MS): Promise<boolean> {
    const failuresBefore = this.#report.failureCount;
    const succeeded = await this.#report.step(name, timeoutMs, work);
    if (this.#report.failureCount > failuresBefore) await this.#saveDiagnostics();
    return succeeded;
  }

  /** The load average and this process's event-loop delay show whether an overloaded machine has caused a timeout. */
  #logProgress(): void {
    const progress = `${this.#elapsedMinutes.toFixed(1)}/${this.#options.minutes} min, ${this.#report.failureCount} failures`;
    const load = `load ${loadavg()[0]?.toFixed(1)}, event-loop delay ${(this.#eventLoopDelay.max / 1e6).toFixed(0)} ms`;
    this.#eventLoopDelay.reset();
    this.#report.log(`  ${progress}; ${load}; slowest in ms: ${this.#loops.takeSlowest()}`);
  }

  async #saveDiagnostics(): Promise<void> {
    const { cluster, adminClient } = this.#context;
    const time = new Date().toISOString();
    const status = await adminClient.status({ timeoutMs: 5_000 }).catch(String);
    appendFileSync(this.#report.path('status.jsonl'), `${JSON.stringify({ time, status })}\n`);
    for (const machine of cluster.machines) {
      const metrics = (await cluster.metrics(machine).catch(String)).replaceAll(/^#.*\n/gm, '');
      appendFileSync(this.#report.path(`node-${machine.id}.metrics`), `# ${time}\n${metrics}\n`);
    }
  }
}

/** Makes all nodes voters, and splits the keys into shards. */
export async function formShards({ cluster }: Client): Promise<void> {
  await cluster.setVoters(MACHINE_COUNT);
  for (const splitKey of SHARD_PREFIXES.slice(1)) await cluster.split(splitKey, { force: true });
}
