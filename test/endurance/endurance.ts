// The endurance test: five nodes with eight shards serve continuous workloads while events (faults and maintenance
// operations, see events.ts) happen one at a time.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { rssBytesOf } from '../../bench/lib/processes.js';
import type { Client } from '../../ts/client.js';
import { Prng } from '../../ts/simulation/prng.js';
import type { TextKeyValue } from '../support/bank.js';
import { withTempDir } from '../support/directories.js';
import { EnduranceCluster, MACHINE_COUNT } from './cluster.js';
import {
  EVENT_TIMEOUT_MS,
  type EventContext,
  FATAL_EVENTS,
  NON_FATAL_EVENTS,
  upgrade,
  waitUntilHealthy,
  withRestoredBackup,
} from './events.js';
import { SHARD_PREFIXES, Workloads } from './workloads.js';

export interface EnduranceOptions {
  readonly seed: number;
  /**
   * New rounds start until this time has passed, and at least one round runs. Each round has one event of every kind.
   */
  readonly minutes: number;
  /**
   * The upper bound of a fault's random duration. A fault also lasts until the workloads have made progress despite it.
   */
  readonly faultMsMax: number;
  readonly log: (line: string) => void;
}

/**
 * Resource usage after a round. One node is sampled. It is never restarted after the rolling upgrade at the start of
 * the test, so that a leak becomes visible.
 */
export interface ResourceSample {
  readonly nodeRssBytes: number;
  readonly nodeFdCount: number;
  readonly clientRssBytes: number;
}

/** The number of clients that run workloads. One more client is opened for administration. */
const WORKLOAD_CLIENT_COUNT = 3;

/**
 * Runs the endurance test, and returns one sample per round.
 *
 * @throws On the first wrong result, client error or stall.
 */
export async function runEndurance(options: EnduranceOptions): Promise<ResourceSample[]> {
  const samples: ResourceSample[] = [];
  await withTempDir(async (rootDir) => {
    const cluster = new EnduranceCluster(rootDir);
    const workloads = new Workloads(new Prng(options.seed, 'users'));
    const clients: Client[] = [];
    try {
      await cluster.open();
      while (clients.length <= WORKLOAD_CLIENT_COUNT) clients.push(await cluster.connect());
      samples.push(...(await runRounds(options, cluster, workloads, clients)));
    } catch (error) {
      for (const { id, server } of cluster.machines)
        options.log(`--- node ${id}\n${server?.log.slice(-40).join('\n')}`);
      options.log(JSON.stringify(await clients[0]?.status({ timeoutMs: 5_000 }).catch(String)));
      throw error;
    } finally {
      // Closing the clients may fail the workloads, which must not cause an unhandled rejection.
      workloads.failed.catch(() => undefined);
      await Promise.all([workloads.stop(), ...clients.map((client) => client.close({ timeoutMs: 1 }))]);
      await cluster.close();
    }
  });
  return samples;
}

async function runRounds(
  options: EnduranceOptions,
  cluster: EnduranceCluster,
  workloads: Workloads,
  [adminClient, ...clients]: Client[],
): Promise<ResourceSample[]> {
  const [sampledMachine, ...others] = cluster.machines;
  assert.ok(adminClient && sampledMachine);
  const prng = new Prng(options.seed, 'events');
  // An event awaits this between injecting its fault and healing it.
  const holdFault = async (): Promise<void> =>
    void (await Promise.all([delay(prng.below(options.faultMsMax)), workloads.waitForProgress()]));
  const context: EventContext = { cluster, workloads, adminClient, holdFault };
  const startedAt = performance.now();
  const elapsedMinutes = (): number => (performance.now() - startedAt) / 60_000;
  const runEvent = async (name: string, event: () => Promise<void>): Promise<void> => {
    await runWithWatchdog(
      name,
      workloads,
      event()
        .then(() => waitUntilHealthy(context))
        .then(() => workloads.waitForProgress()),
    );
    options.log(
      `${elapsedMinutes().toFixed(1)} min  ${name}; slowest operations in ms: ${workloads.takeSlowestSteps()}`,
    );
  };

  await runEvent('bootstrapped', async () => {
    await adminClient.cluster.setVoters(MACHINE_COUNT);
    for (const splitKey of SHARD_PREFIXES.slice(1)) await adminClient.cluster.split(splitKey, { force: true });
    await workloads.start(clients);
  });
  await runEvent('upgraded', () => upgrade(context));
  const samples: ResourceSample[] = [];
  do {
    for (const [name, event] of prng.shuffled(Object.entries({ ...NON_FATAL_EVENTS, ...FATAL_EVENTS }))) {
      // Fatal events kill the node's process, so they spare the sampled node.
      const machine = prng.pick(name in FATAL_EVENTS ? others : cluster.machines);
      await runEvent(`node ${machine.id} ${name}`, () => event(context, machine));
    }
    samples.push(sampleResources(sampledMachine.server?.pid ?? 0));
    options.log(`${workloads.steps} steps; ${JSON.stringify(samples.at(-1))}`);
  } while (elapsedMinutes() < options.minutes);
  await runWithWatchdog('final verification', workloads, verifyFinalState(context));
  return samples;
}

/** Awaits `work`. Throws as soon as a workload fails, or after `EVENT_TIMEOUT_MS`. */
async function runWithWatchdog(name: string, workloads: Workloads, work: Promise<void>): Promise<void> {
  const abort = new AbortController();
  const timeout = delay(EVENT_TIMEOUT_MS, undefined, abort).then(() =>
    assert.fail('the cluster did not recover in time'),
  );
  try {
    await Promise.race([work, workloads.failed, timeout]);
  } catch (cause) {
    throw new Error(name, { cause });
  } finally {
    abort.abort();
  }
}

async function verifyFinalState({ cluster, workloads, adminClient }: EventContext): Promise<void> {
  const kv = adminClient.as('utf8', 'utf8');
  await workloads.stop();
  await workloads.verify(kv);
  await withRestoredBackup(cluster, adminClient, async (restored) =>
    assert.equal(await digestOf(restored), await digestOf(kv)),
  );
}

async function digestOf(kv: TextKeyValue): Promise<string> {
  const hash = createHash('sha256');
  for await (const { key, value } of kv.scan()) hash.update(`${key}=${value}\n`);
  return hash.digest('hex');
}

function sampleResources(pid: number): ResourceSample {
  const nodeFdCount = readdirSync(`/proc/${pid}/fd`).length;
  return { nodeRssBytes: rssBytesOf(pid), nodeFdCount, clientRssBytes: process.memoryUsage.rss() };
}
