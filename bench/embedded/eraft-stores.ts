// Opens eraft's embedded `Store` in the benchmark process, either as a single node or as the leader of a three-node
// cluster whose followers are child processes.
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { choosePorts } from '../../ts/cli/cluster/ports.js';
import { Store, type StoreOptions } from '../../ts/index.js';
import { BenchError } from '../lib/errors.js';
import { ManagedProcess } from '../lib/processes.js';
import type { MeasuredStore } from './store.js';

const PEER_SCRIPT = fileURLToPath(new URL('peer.js', import.meta.url));
export const PEER_READY_LINE = 'open';
const NODE_COUNT = 3;
const READY_TIMEOUT_MS = 30_000;
/** Long enough that the in-process node campaigns first and becomes the leader. It affects only elections. */
const PEER_ELECTION_TIMEOUT_MS = 6_000;

function toMeasuredStore(store: Store, pids: readonly number[], close: () => Promise<unknown>): MeasuredStore {
  return {
    put: (key, value) => store.put(key, value),
    get: (key) => store.get(key),
    close,
    pids,
  };
}

export async function openEraft(dir: string, storage: StoreOptions['storage'] = {}): Promise<MeasuredStore> {
  const store = await Store.open({ dir: join(dir, 'node-1'), storage });
  await store.ready({ timeoutMs: READY_TIMEOUT_MS });
  return toMeasuredStore(store, [], () => store.close());
}

export async function openEraftCluster(dir: string): Promise<MeasuredStore> {
  const ports = await choosePorts(0, NODE_COUNT);
  const peers = Object.fromEntries(ports.map((port, i) => [i + 1, `127.0.0.1:${port}`]));
  const optionsOf = (id: number): StoreOptions => ({ dir: join(dir, `node-${id}`), id, peers });
  mkdirSync(dir, { recursive: true });
  const children = [2, 3].map((id) => {
    const options: StoreOptions = { ...optionsOf(id), electionTimeoutMs: PEER_ELECTION_TIMEOUT_MS };
    return new ManagedProcess(process.execPath, [PEER_SCRIPT, JSON.stringify(options)]);
  });
  const stopPeers = (): Promise<unknown> => Promise.all(children.map((child) => child.stop()));
  try {
    const [store] = await Promise.all([
      Store.open(optionsOf(1)),
      ...children.map((child) => child.waitUntil(() => child.stdout.includes(PEER_READY_LINE))),
    ]);
    await waitUntilLeader(store);
    const pids = children.map((child) => child.pid);
    return toMeasuredStore(store, pids, () => store.close().finally(stopPeers));
  } catch (error) {
    await stopPeers();
    throw error;
  }
}

async function waitUntilLeader(store: Store): Promise<void> {
  await store.ready({ timeoutMs: READY_TIMEOUT_MS });
  const deadline = Date.now() + READY_TIMEOUT_MS;
  while (store.leader.id !== store.id) {
    if (Date.now() > deadline) throw new BenchError('timed out waiting for the in-process node to become the leader');
    await delay(20);
  }
}
