// The faults and maintenance operations of the endurance test. They run one at a time, and none may cause an error
// in a `Client`. A `Machine` runs one node, in the process `server`.
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import { CALL_TIMEOUT_MS, type EnduranceCluster, MACHINE_COUNT, type Machine } from './cluster.js';

export interface EventContext {
  readonly cluster: EnduranceCluster;
  readonly adminClient: Client;
  /** Resolves when the current fault has lasted long enough and should be healed. Never rejects. */
  holdFault(): Promise<void>;
}

export const EVENT_TIMEOUT_MS = 4 * CALL_TIMEOUT_MS;
const POLL_MS = 200;

/**
 * Waits until all nodes are reachable voters that have caught up, every shard has three voters, and no disk is full.
 */
export async function waitUntilHealthy({ cluster, adminClient }: EventContext): Promise<void> {
  for (; ; await delay(POLL_MS)) {
    await cluster.restartCrashedNodes();
    const [{ nodes, learners = [] }, { shards }] = await Promise.all([
      adminClient.status(),
      adminClient.cluster.shards(),
    ]);
    const healthyNodes = nodes.filter(
      (node) => node.reachable && !learners.includes(node.id) && node.shardsBehind === 0,
    );
    const ids = cluster.machines.map(({ id }) => id);
    const isFullyReplicated = shards.every(
      ({ nodes, learners }) => nodes.filter((id) => ids.includes(id)).length === 3 && learners.length === 0,
    );
    if (healthyNodes.length === MACHINE_COUNT && isFullyReplicated && !nodes.some(({ diskFull }) => diskFull)) return;
  }
}

/**
 * Returns an event that injects one fault of support/disk-faults.c and heals it later. `cut` partitions the node from
 * all peers, `full` fills its disk and `stall` makes its disk hang.
 */
const faultEvent =
  (fault: 'cut' | 'full' | 'stall') =>
  async (context: EventContext, machine: Machine): Promise<void> => {
    const heal = context.cluster.injectFault(machine, fault);
    await context.holdFault();
    heal();
  };

/** Events that leave the node's process running. The keys are the names under which the test reports them. */
export const NON_FATAL_EVENTS = {
  partitioned: faultEvent('cut'),
  'disk stalled': faultEvent('stall'),

  async 'disk full'(context: EventContext, machine: Machine): Promise<void> {
    const roomBytes = () => context.cluster.metric(machine, 'eraft_disk_room_bytes');
    const roomBytesBefore = await roomBytes();
    await faultEvent('full')(context, machine);
    // The disk has reported free space throughout, so the node takes the fault for a quota until it measures again.
    while ((await roomBytes()) < roomBytesBefore / 2) await delay(POLL_MS);
  },

  async 'partitioned from the next node'({ cluster, holdFault }: EventContext, machine: Machine): Promise<void> {
    const next = cluster.machines[(cluster.machines.indexOf(machine) + 1) % MACHINE_COUNT];
    assert.ok(next);
    // `cut-N` breaks a node's connections to port N.
    const healers = [
      cluster.injectFault(machine, `cut-${next.peerPort}`),
      cluster.injectFault(next, `cut-${machine.peerPort}`),
    ];
    await holdFault();
    for (const heal of healers) heal();
  },

  async frozen(context: EventContext, { server }: Machine): Promise<void> {
    assert.ok(server);
    process.kill(server.pid, 'SIGSTOP');
    await context.holdFault();
    process.kill(server.pid, 'SIGCONT');
  },

  async 'certificate renewed'({ cluster, adminClient }: EventContext, machine: Machine): Promise<void> {
    const expiry = async (): Promise<unknown> =>
      (await adminClient.status()).nodes.find(({ id }) => id === machine.id)?.tls?.expiresAt;
    const before = await expiry();
    await cluster.renewCertificate(machine);
    // Wait until the node reports a new expiry date.
    while ([before, undefined].includes(await expiry())) await delay(POLL_MS);
  },
};

/** Events that kill the node's process. */
export const FATAL_EVENTS = {
  async killed(context: EventContext, machine: Machine): Promise<void> {
    await machine.server?.stop('SIGKILL');
    await context.holdFault();
    await context.cluster.start(machine);
  },

  async replaced({ cluster, adminClient }: EventContext, machine: Machine): Promise<void> {
    const lostId = machine.id;
    await machine.server?.stop('SIGKILL');
    await cluster.startAsNewNode(machine);
    // The long timeout is needed because the call waits until the shards are fully replicated again.
    await adminClient.cluster.replace(lostId, machine.id, { timeoutMs: EVENT_TIMEOUT_MS });
  },
};

/**
 * Performs a rolling upgrade, as described in docs/how-to/operate/upgrade.md, and waits until the cluster has raised
 * its feature level (the version of the replicated behaviour that all nodes support).
 */
export async function upgrade(context: EventContext): Promise<void> {
  const { cluster, adminClient } = context;
  const { featureLevel } = await adminClient.status();
  cluster.installNextVersion();
  for (const machine of cluster.machines) {
    await machine.server?.stop();
    await cluster.start(machine);
    await waitUntilHealthy(context);
  }
  while ((await adminClient.status()).featureLevel === featureLevel) await delay(POLL_MS);
}
