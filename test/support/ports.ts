// Allocates ports for test nodes that are restarted, and so need their port to stay free while they are down.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:net';

const FIRST = 10_000;
/** The size of each process's port range. Processes with nearby process ids get disjoint ranges. */
const OF_A_PROCESS = 128;

let taken = 0;

/**
 * Returns a free port from this process's range, and never returns the same port twice. The range lies below the
 * ephemeral ports, so the OS cannot assign the port to an outgoing connection while its node is down.
 */
export async function freePort(): Promise<number> {
  const slices = Math.floor((firstOutgoing() - FIRST) / OF_A_PROCESS);
  const first = FIRST + (process.pid % slices) * OF_A_PROCESS;
  while (taken < OF_A_PROCESS) {
    const port = first + taken++;
    if (await isFree(port)) return port;
  }
  throw new Error(`no free port is left in the range that starts at ${first}`);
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
function firstOutgoing(): number {
  try {
    return Number.parseInt(readFileSync('/proc/sys/net/ipv4/ip_local_port_range', 'utf8'), 10);
  } catch {
    return 32_768;
  }
}
