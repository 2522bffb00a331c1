// Measures both HTTP backends with and without TLS and access control. Each runs in a single node, so that replication
// does not hide their difference.
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createAuthority, issueCertificate } from '../../ts/cli/certificate-authority.js';
import { Client } from '../../ts/client.js';
import type { BackendKind } from '../../ts/server/backends/backend.js';
import { type BenchContext, type CommonOptions, progressLine } from '../lib/command.js';
import { EraftCluster } from '../lib/eraft-cluster.js';
import { fillEraft, type LoadMetrics, runEraftLoad, type WarmupOptions } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { formatNumber, formatRatio, ratio } from '../lib/report.js';
import { measureInterleaved } from '../lib/rounds.js';
import type { Workspace } from '../lib/workspace.js';

export const SECURITY_CASES = ['plain', 'auth', 'tls', 'tls-auth'] as const;
type SecurityCase = (typeof SECURITY_CASES)[number];
/** The length of one measurement. It is short, because a round has sixteen of them. */
export const SERVERS_SECONDS = 2;

const BACKENDS = ['uws', 'ws'] as const;
const LABELS = { plain: 'neither', auth: 'access control', tls: 'TLS', 'tls-auth': 'both' };
/** With one caller per connection, each operation is a message of its own. */
const LOAD = { connections: 64, inFlight: 1, keys: 10_000, keyBytes: 8, valueBytes: 256 };
/** Unbatched operations run the server's code more often, so a fraction of the usual warm-up suffices. */
const WARMUP_FRACTION = 1 / 40;

export interface ServersRow extends Readonly<Record<BackendKind, LoadMetrics | undefined>> {
  readonly security: SecurityCase;
  readonly workload: 'put' | 'get';
}

export async function measureBackends(
  cases: readonly SecurityCase[],
  { rounds, seconds, warmupOps }: CommonOptions & WarmupOptions,
  { workspace, logProgress }: BenchContext,
): Promise<ServersRow[]> {
  const rows: ServersRow[] = [];
  const warmupOperations = Math.ceil(warmupOps * WARMUP_FRACTION);
  for (const security of cases) {
    const nodes = [];
    for (const name of BACKENDS) nodes.push({ name, cluster: await startNode(workspace, name, security) });
    for (const workload of ['put', 'get'] as const) {
      const load = { ...LOAD, workload, seconds, warmupOperations };
      const systems = nodes.map(({ name, cluster }) => ({
        name,
        measure: () => runEraftLoad(workspace, cluster, load),
      }));
      const { uws, ws } = await measureInterleaved(systems, rounds, (system, round, { opsPerSecond }) =>
        logProgress(progressLine(`${security}, ${workload}`, system, round, rounds, opsPerSecond)),
      );
      rows.push({ security, workload, uws: uws?.median, ws: ws?.median });
    }
    for (const { name, cluster } of nodes) {
      const backend = (await cluster.nodeSummaries())[0]?.httpBackend;
      if (backend?.kind !== name) throw new BenchError(`the node has stopped using ${name}: ${backend?.reason}`);
      await cluster.stop();
    }
  }
  return rows;
}

async function startNode(workspace: Workspace, backend: BackendKind, security: SecurityCase): Promise<EraftCluster> {
  const name = `${security}-${backend}`;
  const flags = ['--server', backend];
  const addFileFlag = (flag: string, content: string): string => {
    const path = join(workspace.dir, `${name}.${flag}`);
    writeFileSync(path, content, { mode: 0o600 });
    flags.push(`--${flag}`, path);
    return path;
  };
  const credentials: { tls?: { ca: string }; token?: string } = {};
  if (security.includes('tls')) {
    const authority = await createAuthority();
    const { cert, key } = await issueCertificate(authority, { name: 'eraft-node-1', hosts: ['127.0.0.1'], days: 1 });
    credentials.tls = { ca: addFileFlag('tls-ca', authority.cert) };
    addFileFlag('tls-cert', cert);
    addFileFlag('tls-key', key);
  }
  if (security.includes('auth')) {
    credentials.token = randomBytes(24).toString('hex');
    addFileFlag('root-token-file', credentials.token);
    flags.push('--auth');
  }
  const cluster = await EraftCluster.start(workspace, { nodes: 1, name, flags, credentials });
  if (credentials.token !== undefined) cluster.credentials = { ...credentials, token: await addUser(cluster) };
  await fillEraft(workspace, cluster, LOAD.keys, LOAD);
  return cluster;
}

/** Adds an ordinary user and returns its token. An administrator would bypass the per-key permission checks. */
async function addUser({ endpoints, credentials }: EraftCluster): Promise<string> {
  await using root = await Client.connect(endpoints.join(','), { ...credentials, timeoutMs: 30_000 });
  await root.users.add('bench', { read: [''], write: [''], monitor: true });
  return (await root.users.issue('bench')).token;
}

/** Returns the header and the rows of the result table. */
export function serversTable(rows: readonly ServersRow[]): [string[], string[][]] {
  return [
    ['TLS or access control', 'uws, per second', 'ws, per second', 'uws / ws', 'uws CPU, µs', 'ws CPU, µs'],
    rows.map(({ security, workload, uws, ws }) => [
      `${workload === 'put' ? 'Puts' : 'Gets'} with ${LABELS[security]}`,
      formatNumber(uws?.opsPerSecond),
      formatNumber(ws?.opsPerSecond),
      formatRatio(ratio(uws?.opsPerSecond, ws?.opsPerSecond)),
      formatNumber(uws?.cpuMicrosPerOp),
      formatNumber(ws?.cpuMicrosPerOp),
    ]),
  ];
}
