// Chooses the ports for the nodes of a local cluster.
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';

/** Returns ports that the system chose. They are released again, so another process could take one first. */
export async function findFreePorts(count: number): Promise<number[]> {
  // Keep all ports bound at the same time, so that they are distinct.
  const servers = Array.from({ length: count }, () => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => (server.address() as AddressInfo).port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}
