// Chooses the ports for the nodes of a local cluster.
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';

/** Returns `count` consecutive ports that start at `base`. If `base` is 0, returns free ports chosen by the system. */
export async function choosePorts(base: number, count: number): Promise<number[]> {
  if (base !== 0) return Array.from({ length: count }, (_, i) => base + i);
  // Keep all ports bound at the same time, so that they are distinct.
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}
