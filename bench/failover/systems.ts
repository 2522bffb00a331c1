// A common interface to eraft and etcd clusters, for stopping and starting members and for running a writer.
import { fileURLToPath } from 'node:url';
import { EtcdCluster } from '../etcd/etcd-cluster.js';
import { cleanEnvironment, EraftCluster } from '../lib/eraft-cluster.js';
import type { ManagedProcess } from '../lib/processes.js';
import type { Workspace } from '../lib/workspace.js';
import { WRITER_CONFIG } from './writer.js';

const ERAFT_WRITER_SCRIPT = fileURLToPath(new URL('./eraft-writer.js', import.meta.url));

/** Both systems use these timings, which are also their defaults. */
const HEARTBEAT_MS = 100;
const ELECTION_TIMEOUT_MS = 1_000;

export interface FailoverSystem {
  readonly name: 'eraft' | 'etcd';
  /** Returns the leader's member number, starting at 1. */
  leaderId(): Promise<number>;
  /** Sends SIGTERM and waits for the process to exit. */
  stop(member: number): Promise<void>;
  /** Sends SIGKILL and waits for the process to exit. */
  kill(member: number): Promise<void>;
  /** Restarts a member and waits until it has caught up. */
  start(member: number): Promise<void>;
  /** Starts a process that writes `rate` puts per second. */
  startWriter(rate: number): ManagedProcess;
}

export async function startEraft(workspace: Workspace): Promise<FailoverSystem> {
  const flags = ['--heartbeat-interval-ms', String(HEARTBEAT_MS), '--election-timeout-ms', String(ELECTION_TIMEOUT_MS)];
  const cluster = await EraftCluster.start(workspace, { nodes: 3, flags });
  return {
    name: 'eraft',
    leaderId: () => cluster.leaderId(),
    stop: (nodeId) => cluster.stopNode(nodeId),
    kill: (nodeId) => cluster.killNode(nodeId),
    start: async (nodeId) => {
      await cluster.startNode(nodeId);
      await cluster.waitForCatchUp(nodeId);
    },
    startWriter: (rate) => {
      const args = [ERAFT_WRITER_SCRIPT, cluster.endpoints.join(','), String(rate)];
      return workspace.start(process.execPath, args, { env: cleanEnvironment() });
    },
  };
}

/** `server` and `writer` are the paths of the etcd server and of its writer program (bench/etcd/go/writes). */
export async function startEtcd(workspace: Workspace, server: string, writer: string): Promise<FailoverSystem> {
  const timingOptions = { 'heartbeat-interval': HEARTBEAT_MS, 'election-timeout': ELECTION_TIMEOUT_MS };
  const cluster = await EtcdCluster.start(workspace, server, timingOptions);
  return {
    name: 'etcd',
    leaderId: () => cluster.leaderId(),
    stop: (member) => cluster.stopMember(member),
    kill: (member) => cluster.killMember(member),
    start: (member) => cluster.startMember(member),
    startWriter: (rate) => {
      const { clients, keys, valueBytes, timeoutMs, outstanding } = WRITER_CONFIG;
      const options = { endpoints: cluster.endpoints.join(','), rate, clients, keys, outstanding };
      const extraOptions = { 'value-bytes': valueBytes, timeout: `${timeoutMs}ms` };
      return workspace.start(
        writer,
        Object.entries({ ...options, ...extraOptions }).map(([name, value]) => `--${name}=${value}`),
      );
    },
  };
}
