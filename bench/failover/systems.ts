// A common interface to eraft and etcd clusters, for stopping and starting members and for running a writer.
import { fileURLToPath } from 'node:url';
import { EtcdCluster } from '../etcd/etcd-cluster.js';
import { cleanEnvironment, EraftCluster } from '../lib/eraft-cluster.js';
import type { Child } from '../lib/processes.js';
import type { Workplace } from '../lib/workplace.js';
import { WRITES } from './writes.js';

const ERAFT_WRITES = fileURLToPath(new URL('./eraft-writes.js', import.meta.url));

/** Both systems use these timings, which are also their defaults. */
const HEARTBEAT_MS = 100;
const ELECTION_MS = 1_000;

export interface FailoverSystem {
  readonly name: 'eraft' | 'etcd';
  /** Returns the leader's member number, starting at 1. */
  leader(): Promise<number>;
  /** Sends SIGTERM and waits for the process to exit. */
  stop(member: number): Promise<void>;
  /** Sends SIGKILL and waits for the process to exit. */
  kill(member: number): Promise<void>;
  /** Restarts a member and waits until it has caught up. */
  start(member: number): Promise<void>;
  /** Starts a process that writes `rate` puts per second. */
  write(rate: number): Child;
}

export async function startEraft(place: Workplace): Promise<FailoverSystem> {
  const flags = ['--heartbeat-interval-ms', String(HEARTBEAT_MS), '--election-timeout-ms', String(ELECTION_MS)];
  const cluster = await EraftCluster.start(place, { replicas: 3, flags });
  return {
    name: 'eraft',
    leader: () => cluster.leaderId(),
    stop: (replica) => cluster.stopReplica(replica),
    kill: (replica) => cluster.killReplica(replica),
    start: async (replica) => {
      await cluster.startReplica(replica);
      await cluster.caughtUp(replica);
    },
    write: (rate) => {
      const args = [ERAFT_WRITES, cluster.endpoints.join(','), String(rate)];
      return place.start(process.execPath, args, { env: cleanEnvironment() });
    },
  };
}

export async function startEtcd(place: Workplace, server: string, writer: string): Promise<FailoverSystem> {
  const times = { 'heartbeat-interval': HEARTBEAT_MS, 'election-timeout': ELECTION_MS };
  const cluster = await EtcdCluster.start(place, server, times);
  return {
    name: 'etcd',
    leader: () => cluster.leaderId(),
    stop: (member) => cluster.stopMember(member),
    kill: (member) => cluster.killMember(member),
    start: (member) => cluster.startMember(member),
    write: (rate) => {
      const { clients, keys, valueBytes, timeoutMs, outstanding } = WRITES;
      const options = { endpoints: cluster.endpoints.join(','), rate, clients, keys, outstanding };
      const more = { 'value-bytes': valueBytes, timeout: `${timeoutMs}ms` };
      return place.start(
        writer,
        Object.entries({ ...options, ...more }).map(([name, value]) => `--${name}=${value}`),
      );
    },
  };
}
