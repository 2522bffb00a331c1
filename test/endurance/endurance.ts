// The endurance test: five nodes with eight shards serve continuous workloads while faults are injected one at a time.
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { rssBytesOf } from '../../bench/lib/processes.js';
import type { Client } from '../../ts/client.js';
import { Prng } from '../../ts/simulation/chance.js';
import type { Text } from '../support/bank.js';
import { withFolder } from '../support/directories.js';
import { EVENT_MS_MAX, LOSSES, MISHAPS, type Scene, settled, upgrade, withRestored } from './events.js';
import { MACHINES, Site } from './site.js';
import { SHARDS, Users } from './users.js';

export interface Plan {
  readonly seed: number;
  /**
   * New rounds start until this time has passed, and at least one round runs. Each round has one event of every kind.
   */
  readonly minutes: number;
  /**
   * The upper bound of a fault's random duration. A fault also lasts until the workloads have made progress despite it.
   */
  readonly faultMsMax: number;
  readonly tell: (line: string) => void;
}

/**
 * Resource usage after a round. The sampled node is never restarted after its upgrade, so that a leak becomes visible.
 */
export interface Sample {
  readonly nodeBytes: number;
  readonly nodeDescriptors: number;
  readonly usersBytes: number;
}

const CLIENTS = 3;

/**
 * Runs the endurance test, and returns one sample per round.
 *
 * @throws On the first wrong result, client error or stall.
 */
export async function endure(plan: Plan): Promise<Sample[]> {
  const samples: Sample[] = [];
  await withFolder(async (folder) => {
    const site = new Site(folder);
    const users = new Users(new Prng(plan.seed, 'users'));
    const clients: Client[] = [];
    try {
      await site.open();
      while (clients.length <= CLIENTS) clients.push(await site.connect());
      samples.push(...(await live(plan, site, users, clients)));
    } catch (error) {
      for (const { id, server } of site.machines) plan.tell(`--- node ${id}\n${server?.log.slice(-40).join('\n')}`);
      plan.tell(JSON.stringify(await clients[0]?.status({ timeoutMs: 5_000 }).catch(String)));
      throw error;
    } finally {
      users.failed.catch(() => undefined);
      await Promise.all([users.stop(), ...clients.map((client) => client.close({ timeoutMs: 1 }))]);
      await site.close();
    }
  });
  return samples;
}

async function live(plan: Plan, site: Site, users: Users, [operator, ...clients]: Client[]): Promise<Sample[]> {
  const [elder, ...others] = site.machines;
  assert.ok(operator && elder);
  const chance = new Prng(plan.seed, 'events');
  const endure = async (): Promise<void> =>
    void (await Promise.all([delay(chance.below(plan.faultMsMax)), users.progress()]));
  const scene: Scene = { site, users, operator, endure };
  const begun = performance.now();
  const minutes = (): number => (performance.now() - begun) / 60_000;
  const happen = async (name: string, event: () => Promise<void>): Promise<void> => {
    await watched(
      name,
      users,
      event()
        .then(() => settled(scene))
        .then(() => users.progress()),
    );
    plan.tell(`${minutes().toFixed(1)} min  ${name}; slowest operations in ms: ${users.takeLongest()}`);
  };

  await happen('bootstrapped', async () => {
    await operator.cluster.setVoters(MACHINES);
    for (const place of SHARDS.slice(1)) await operator.cluster.split(place);
    await users.start(clients);
  });
  await happen('upgraded', () => upgrade(scene));
  const samples: Sample[] = [];
  do {
    for (const [name, event] of chance.shuffled(Object.entries({ ...MISHAPS, ...LOSSES }))) {
      const machine = chance.pick(name in LOSSES ? others : site.machines);
      await happen(`node ${machine.id} ${name}`, () => event(scene, machine));
    }
    samples.push(sampleOf(elder.server?.pid ?? 0));
    plan.tell(`${users.steps} steps; ${JSON.stringify(samples.at(-1))}`);
  } while (minutes() < plan.minutes);
  await watched('final verification', users, compare(scene));
  return samples;
}

/** Awaits `work`. Throws as soon as a workload fails, or after `EVENT_TIMEOUT_MS`. */
async function watched(name: string, users: Users, work: Promise<void>): Promise<void> {
  const over = new AbortController();
  const late = delay(EVENT_MS_MAX, undefined, over).then(() => assert.fail('the cluster did not recover in time'));
  try {
    await Promise.race([work, users.failed, late]);
  } catch (cause) {
    throw new Error(name, { cause });
  } finally {
    over.abort();
  }
}

async function compare({ site, users, operator }: Scene): Promise<void> {
  const kv = operator.as('utf8', 'utf8');
  await users.stop();
  await users.verify(kv);
  await withRestored(site, operator, async (restored) => assert.equal(await digestOf(restored), await digestOf(kv)));
}

async function digestOf(kv: Text): Promise<string> {
  const hash = createHash('sha256');
  for await (const { key, value } of kv.scan()) hash.update(`${key}=${value}\n`);
  return hash.digest('hex');
}

function sampleOf(pid: number): Sample {
  const nodeDescriptors = readdirSync(`/proc/${pid}/fd`).length;
  return { nodeBytes: rssBytesOf(pid), nodeDescriptors, usersBytes: process.memoryUsage.rss() };
}
