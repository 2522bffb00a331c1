// Allocates ports for test nodes that are restarted, and so need their port to stay free while they are down.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:net';

const FIRST_PORT = 10_000;
/** The size of each process's port range. Processes with nearby process ids get disjoint ranges. */
const PORTS_PER_PROCESS = 128;

let portsUsed = 0;

/**
 * Returns a free port from this process's range, and never returns the same port twice. The range lies below the
 * ephemeral ports, so the OS cannot assign the port to an outgoing connection while its node is down.
 */
export async function freePort(): Promise<number> {
  const rangeCount = Math.floor((firstEphemeralPort() - FIRST_PORT) / PORTS_PER_PROCESS);
  const rangeStart = FIRST_PORT + (process.pid % rangeCount) * PORTS_PER_PROCESS;
  while (portsUsed < PORTS_PER_PROCESS) {
    const port = rangeStart + portsUsed++;
    if (await isFree(port)) return port;
  }
  throw new Error(`no free port is left in the range that starts at ${rangeStart}`);
}

async function isFree(port: number): Promise<boolean> {
  const server = createServer();
  const free = new Promise<boolean>((resolve) => {
    server.once('listening', () => resolve(true)).once('error', () => resolve(false));
  });
  server.listen({ port, host: '127.0.0.1', exclusive: true });
  if (!(await free)) return false;
  await once(server.close(), 'close');
  return true;
}

/** Returns the start of the OS's ephemeral port range. */
function firstEphemeralPort(): number {
  try {
    return Number.parseInt(readFileSync('/proc/sys/net/ipv4/ip_local_port_range', 'utf8'), 10);
  } catch {
    return 32_768;
  }
}
