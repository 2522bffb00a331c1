// Runs a local development cluster: starts one process per node, supervises them, and stops them together.
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { EraftError } from '../../base/errors.js';
import { Client } from '../../client/client.js';
import { DEFAULT_ENDPOINTS, tokenOf } from '../commands/shared.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { stopSignals } from '../hang-up.js';
import { type Io, write } from '../io.js';
import { openLogWriter } from '../log-writer.js';
import { choosePorts } from './ports.js';
import { type ReplicaPlan, SupervisedReplica } from './replica.js';
import { splitStore } from './split.js';

const NODES_DEFAULT = 3;
const LEADER_POLL_MS = 200;
const PATIENCE_MS = 10_000;

export interface ClusterPlan {
  readonly dataDir: string;
  /**
   * The number of nodes. If undefined, the size of the cluster in `dataDir` is used, or the default for a new cluster.
   */
  readonly nodes: number | undefined;
  /** The number of shards to create, if the store has not been split yet. */
  readonly shards: number;
  /** The first of the consecutive client ports. Zero lets the system choose free ports. */
  readonly clientPortBase: number;
  readonly peerPortBase: number;
  /** Undefined disables the Redis protocol. */
  readonly redisPortBase: number | undefined;
  readonly logLevel: string;
}

/** The reason for stopping the cluster: a signal, or the exit code of a node that failed to start. */
type End = { readonly signal: string } | { readonly refused: ExitCode };

export async function runCluster(plan: ClusterPlan, io: Io): Promise<ExitCode> {
  const log = openLogWriter((lines) => `eraft: dropped ${lines} log lines because the output was not being read\n`);
  const say = (text: string): void => log.write(`${text}\n`);
  let end: (end: End) => void = () => undefined;
  const ended = new Promise<End>((resolve) => {
    end = resolve;
  });
  listenForSignals(say, (signal) => end({ signal }));
  const plans = await planReplicas(plan);
  const replicas = plans.map(
    (each) =>
      new SupervisedReplica(each, io.environment, {
        line: (id, text) => say(`node ${id} | ${text}`),
        restart: (id, how, inMs) => say(`eraft: node ${id} exited (${how}); restarting it in ${inMs} ms`),
        refused: (id, exitCode) => {
          say(`eraft: node ${id} failed to start (exit ${exitCode}); see its message above`);
          end({ refused: exitCode as ExitCode });
        },
      }),
  );
  const giveUp = new AbortController();
  let inOrder: readonly boolean[] = [];
  let reason: End;
  try {
    for (const replica of replicas) replica.start();
    const up = Promise.all(replicas.map((replica) => replica.serving));
    const leader = await Promise.race([
      up.then(() => waitForLeader(tokenOf({}, io), plans, say, giveUp.signal)),
      ended,
    ]);
    if (typeof leader === 'number') {
      rememberPorts(plan.dataDir, plans);
      const shards =
        plan.shards === 1
          ? 1
          : await Promise.race([splitStore(endpointsOf(plans), plan.shards, tokenOf({}, io)), ended]);
      if (typeof shards === 'number') await write(io.stdout, welcome(plan, plans, leader, shards));
    }
    reason = await ended;
  } finally {
    giveUp.abort();
    inOrder = await Promise.all(replicas.map((replica) => replica.stop()));
  }
  if ('refused' in reason) return reason.refused;
  say('eraft: stopped; the data is kept');
  return inOrder.every(Boolean) ? EXIT.ok : EXIT.failure;
}

/**
 * Only the first signal has an effect, because one Ctrl-C can arrive twice: from the terminal, and forwarded by npm.
 */
function listenForSignals(say: (text: string) => void, stop: (signal: string) => void): void {
  let stopping = false;
  for (const signal of stopSignals()) {
    process.on(signal, () => {
      if (stopping) return;
      stopping = true;
      say('eraft: stopping the nodes');
      stop(signal);
    });
  }
}

async function planReplicas(plan: ClusterPlan): Promise<ReplicaPlan[]> {
  const remembered = readPorts(plan.dataDir);
  const nodes = nodesOf(plan, remembered?.client.length);
  let clientPorts: number[];
  let peerPorts: number[];
  let redisPorts: number[] = [];
  try {
    mkdirSync(plan.dataDir, { recursive: true });
    const free = await choosePorts(0, 3 * nodes); // one call, because separate calls could return duplicates
    const chosen = {
      client: free.slice(0, nodes),
      peer: free.slice(nodes, 2 * nodes),
      redis: free.slice(2 * nodes),
      ...remembered,
    };
    clientPorts = plan.clientPortBase === 0 ? chosen.client : await choosePorts(plan.clientPortBase, nodes);
    peerPorts = plan.peerPortBase === 0 ? chosen.peer : await choosePorts(plan.peerPortBase, nodes);
    if (plan.redisPortBase !== undefined)
      redisPorts = plan.redisPortBase === 0 ? chosen.redis : await choosePorts(plan.redisPortBase, nodes);
  } catch (error) {
    throw new EraftError('ERAFT_IO', `cannot use the data directory ${plan.dataDir}`, { cause: error });
  }
  const peers = peerPorts.map((port, i) => `${i + 1}=127.0.0.1:${port}`).join(',');
  return clientPorts.map((clientPort, i) => ({
    id: i + 1,
    dataDir: join(plan.dataDir, `replica-${i + 1}`),
    clientPort,
    peerPort: peerPorts[i] ?? 0,
    redisPort: redisPorts[i],
    peers,
    logLevel: plan.logLevel,
  }));
}

/** @throws UsageError if the count differs from that of the existing cluster, or if the port ranges would overlap. */
function nodesOf(plan: ClusterPlan, known: number | undefined): number {
  const { dataDir, clientPortBase, peerPortBase, nodes = known ?? NODES_DEFAULT } = plan;
  if (known !== undefined && known !== nodes) {
    const advice = `omit --nodes, or specify an empty directory with --data-dir`;
    throw new UsageError(`cannot start ${nodes} nodes`, `${dataDir} contains the data of a cluster of ${known} nodes`, advice);
  }
  if (clientPortBase !== 0 && peerPortBase !== 0 && Math.abs(clientPortBase - peerPortBase) < nodes) {
    throw new UsageError(
      'the client and peer port ranges overlap',
      `each range has ${nodes} consecutive ports`,
      `choose base ports that are at least ${nodes} apart`,
    );
  }
  return nodes;
}

/** Stores the ports that the system chose, so that the nodes keep their addresses after a restart. */
const PORTS_FILE = 'ports.json';

function readPorts(dataDir: string): { readonly client: number[]; readonly peer: number[] } | undefined {
  try {
    return JSON.parse(readFileSync(join(dataDir, PORTS_FILE), 'utf8')) as { client: number[]; peer: number[] };
  } catch {
    return undefined; // first start: the file does not exist yet
  }
}

/** Called only after the nodes have started, which shows that the ports are usable. */
function rememberPorts(dataDir: string, plans: readonly ReplicaPlan[]): void {
  const ports = { client: plans.map(({ clientPort }) => clientPort), peer: plans.map(({ peerPort }) => peerPort) };
  const redis = plans[0]?.redisPort && plans.map(({ redisPort }) => redisPort);
  writeFileSync(join(dataDir, PORTS_FILE), `${JSON.stringify({ ...ports, redis })}\n`);
}

/** Polls until a leader is known, and prints a notice if that takes long. Returns undefined if cancelled. */
async function waitForLeader(
  token: string | undefined,
  plans: readonly ReplicaPlan[],
  say: (text: string) => void,
  giveUp: AbortSignal,
): Promise<number | undefined> {
  let told = Date.now();
  while (!giveUp.aborted) {
    const leader = await askForLeader(endpointsOf(plans), token);
    if (leader !== null) return leader;
    if (Date.now() - told >= PATIENCE_MS) {
      told = Date.now();
      say('eraft: still waiting for a leader');
    }
    await new Promise((resolve) => setTimeout(resolve, LEADER_POLL_MS));
  }
  return undefined;
}

async function askForLeader(endpoints: readonly string[], token: string | undefined): Promise<number | null> {
  try {
    const client = await Client.connect(endpoints, { timeoutMs: 1_000, token });
    try {
      return (await client.status({ timeoutMs: 1_000 })).leader;
    } finally {
      await client.close({ timeoutMs: 1 });
    }
  } catch (error) {
    // the nodes are still starting
    if (EraftError.is(error) && error.code !== 'ERAFT_UNAUTHENTICATED' && error.code !== 'ERAFT_FORBIDDEN') return null;
    throw error;
  }
}

function endpointsOf(plans: readonly ReplicaPlan[]): string[] {
  return plans.map(({ clientPort }) => `127.0.0.1:${clientPort}`);
}

function welcome(plan: ClusterPlan, plans: readonly ReplicaPlan[], leader: number, shards: number): string {
  const endpoints = endpointsOf(plans);
  const usual = endpoints[0] === DEFAULT_ENDPOINTS[0];
  const where = usual ? '' : ` --endpoints ${endpoints.join(',')}`;
  const lines = plans.map(({ id, clientPort, peerPort, redisPort, dataDir }) => {
    const redis = redisPort === undefined ? '' : `   redis://127.0.0.1:${redisPort}`;
    const role = id === leader ? ' (leader)' : '';
    return `  node ${id}   http://127.0.0.1:${clientPort}${redis}   peers 127.0.0.1:${peerPort}   ${relative('.', dataDir)}${role}`;
  });
  return `
eraft: ${plans.length} nodes are running${shards === 1 ? '' : ` with ${shards} shards`}, node ${leader} is the leader
${lines.join('\n')}

Web console: http://${endpoints[0]}/

Try, in another terminal:
  npx eraft put greeting hello${where}
  npx eraft get greeting${where}
  npx eraft status${where}

Ctrl-C stops all nodes; the data is kept in ${plan.dataDir}
`;
}
