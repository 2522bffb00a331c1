// The faults and maintenance operations of the endurance test. They run one at a time, and none may cause a client
// error.
import assert from 'node:assert/strict';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { Client } from '../../ts/client.js';
import { sumByGetMany, type Text } from '../support/bank.js';
import { freePort } from '../support/ports.js';
import { Server } from '../support/server-process.js';
import { MACHINES, type Machine, PATIENCE_MS, type Site } from './site.js';
import { COUNTERS, type Users } from './users.js';

export interface Scene {
  readonly site: Site;
  readonly users: Users;
  readonly operator: Client;
  /** Resolves when the current fault has lasted long enough and should be healed. */
  endure(): Promise<void>;
}

export const EVENT_MS_MAX = 4 * PATIENCE_MS;
const LOOK_MS = 200;

/**
 * Waits until all nodes are reachable voters that have caught up, every shard has three voters, and no disk is full.
 */
export async function settled({ site, operator }: Scene): Promise<void> {
  for (; ; await delay(LOOK_MS)) {
    const [{ nodes, learners = [] }, { shards }] = await Promise.all([operator.status(), operator.cluster.shards()]);
    const well = nodes.filter((node) => node.reachable && !learners.includes(node.id) && node.shardsBehind === 0);
    const ids = site.machines.map(({ id }) => id);
    const isWhole = shards.every(
      ({ nodes, learners }) => nodes.filter((id) => ids.includes(id)).length === 3 && learners.length === 0,
    );
    if (well.length === MACHINES && isWhole && !nodes.some(({ diskFull }) => diskFull)) return;
  }
}

const afflict =
  (fault: 'cut' | 'full' | 'stall') =>
  async (scene: Scene, machine: Machine): Promise<void> => {
    const end = scene.site.afflict(machine, fault);
    await scene.endure();
    end();
  };

/** Events that leave the node's process running. The keys are the names in the log. */
export const MISHAPS = {
  'partitioned': afflict('cut'),
  'disk full': afflict('full'),
  'disk stalled': afflict('stall'),

  async 'partitioned from the next node'({ site, endure }: Scene, machine: Machine): Promise<void> {
    const next = site.machines[(site.machines.indexOf(machine) + 1) % MACHINES];
    assert.ok(next);
    const ends = [site.afflict(machine, `cut-${next.peerPort}`), site.afflict(next, `cut-${machine.peerPort}`)];
    await endure();
    for (const end of ends) end();
  },

  async frozen(scene: Scene, { server }: Machine): Promise<void> {
    assert.ok(server);
    process.kill(server.pid, 'SIGSTOP');
    await scene.endure();
    process.kill(server.pid, 'SIGCONT');
  },

  async 'certificate renewed'({ site, operator }: Scene, machine: Machine): Promise<void> {
    const expiry = async (): Promise<unknown> =>
      (await operator.status()).nodes.find(({ id }) => id === machine.id)?.tls?.expiresAt;
    const before = await expiry();
    await site.renew(machine);
    while ([before, undefined].includes(await expiry())) await delay(LOOK_MS);
  },

  async 'backed up'({ site, users, operator }: Scene): Promise<void> {
    const before = [...users.counts];
    await withRestored(site, operator, async (kv) => {
      for (const [i, entry] of (await kv.getMany(COUNTERS)).entries())
        assert.ok(Number(entry?.value) >= (before[i] ?? 0), `the backup lacks writes to ${COUNTERS[i]}`);
      assert.equal(await sumByGetMany(kv), 0, 'the balances in the backup must sum to 0');
    });
  },
};

/** Events that kill the node's process. */
export const LOSSES = {
  async killed(scene: Scene, machine: Machine): Promise<void> {
    await machine.server?.stop('SIGKILL');
    await scene.endure();
    await scene.site.start(machine);
  },

  async replaced({ site, operator }: Scene, machine: Machine): Promise<void> {
    const lost = machine.id;
    await machine.server?.stop('SIGKILL');
    await site.startAnew(machine);
    // The long timeout is needed because the call waits until the shards are fully replicated again.
    await operator.cluster.replace(lost, machine.id, { timeoutMs: EVENT_MS_MAX });
  },
};

/** Performs a rolling upgrade, as described in docs/upgrades.md. */
export async function upgrade(scene: Scene): Promise<void> {
  const { site, operator } = scene;
  const { featureLevel } = await operator.status();
  site.installNextVersion();
  for (const machine of site.machines) {
    await machine.server?.stop();
    await site.start(machine);
    await settled(scene);
  }
  while ((await operator.status()).featureLevel === featureLevel) await delay(LOOK_MS);
}

/**
 * Takes a backup, restores it as a standalone store and runs `check` on it. The store runs in another process, so that
 * the memory of this process reflects only the clients.
 */
export async function withRestored(site: Site, from: Client, look: (kv: Text) => Promise<void>): Promise<void> {
  const [file, dir] = [join(site.folder, 'backup'), join(site.folder, 'restored')];
  await writeFile(file, from.backup());
  await site.run('restore', file, '--data-dir', dir);
  const port = await freePort();
  const server = await Server.launch({ executable: site.executable, env: {} }, dir, port, await freePort());
  try {
    await using client = await Client.connect(`127.0.0.1:${port}`, { timeoutMs: PATIENCE_MS });
    await look(client.as('utf8', 'utf8'));
  } finally {
    await server.stop();
  }
  await rm(dir, { recursive: true });
}
