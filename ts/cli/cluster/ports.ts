// Chooses and stores the ports for the nodes of a local cluster.
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import type { NodePlan } from './supervised-node.js';

/** Returns ports that the system chose. They are released again, so another process could take one first. */
export async function findFreePorts(count: number): Promise<number[]> {
  // Keep all ports bound at the same time, so that they are distinct.
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

/** Stores the ports that the system chose, so that the nodes keep their addresses after a restart. */
const PORTS_FILE = 'ports.json';

export function readPorts(dataDir: string): { client: number[]; peer: number[]; redis?: number[] } | undefined {
  try {
    return JSON.parse(readFileSync(join(dataDir, PORTS_FILE), 'utf8'));
  } catch {
    return undefined; // The file does not exist before the first start. An unreadable file counts as missing.
  }
}

/** Called only after the nodes have started, which shows that the ports are usable. */
export function savePorts(dataDir: string, plans: readonly NodePlan[]): void {
  const ports = { client: plans.map(({ clientPort }) => clientPort), peer: plans.map(({ peerPort }) => peerPort) };
  const redis = plans[0]?.redisPort && plans.map(({ redisPort }) => redisPort);
  writeFileSync(join(dataDir, PORTS_FILE), `${JSON.stringify({ ...ports, redis })}\n`);
}
