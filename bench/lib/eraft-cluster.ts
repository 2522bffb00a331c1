// A local eraft cluster in which each node is an `eraft serve` process, as in production.
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { choosePorts } from '../../ts/cli/cluster/ports.js';
import { SERVING_MARKER } from '../../ts/cli/cluster/supervised-node.js';
import { httpGet } from '../../ts/cli/http-get.js';
import type { HttpBackendStatus } from '../../ts/proto/status.js';
import type { ManagedProcess } from './processes.js';
import type { Workspace } from './workspace.js';

const CLI_SCRIPT = fileURLToPath(new URL('../../ts/cli/main.js', import.meta.url));

/** The program and leading arguments that run the `eraft` CLI. */
export const ERAFT_COMMAND = [process.execPath, [CLI_SCRIPT]] as const;

/** What a client needs if the nodes use TLS or access control. `ca` is the path of a file. */
interface ClientCredentials {
  readonly tls?: { readonly ca: string };
  readonly token?: string;
}

export interface EraftClusterOptions {
  readonly nodes: number;
  /** The cluster's subdirectory in the workspace. Default: `eraft`. */
  readonly name?: string;
  /** Extra flags for `eraft serve`. */
  readonly flags?: readonly string[];
  readonly credentials?: ClientCredentials;
}

/** Long, because a node may have to read gigabytes of log before it serves. */
const SERVING_TIMEOUT_MS = 120_000;
const CATCH_UP_TIMEOUT_MS = 3_600_000;

/** The fields of a node's entry in `/v1/status` that the benchmarks use. */
export interface NodeSummary {
  readonly id: number;
  readonly reachable: boolean;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly logBytes: number;
  readonly storeBytes: number;
  readonly httpBackend?: HttpBackendStatus;
}

interface StatusResponse {
  readonly leader: number | null;
  readonly nodes: readonly NodeSummary[];
}

/** Returns the environment without `ERAFT_*` variables, which would reconfigure the nodes and the load generator. */
export function cleanEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('ERAFT_')));
}

export class EraftCluster {
  /** The client address (`host:port`) of each node, in order of node id. */
  readonly endpoints: readonly string[];
  /** Used by status requests and by the load generator. */
  credentials: ClientCredentials = {};
  readonly #spawnNode: (nodeId: number, joining: boolean) => ManagedProcess;
  readonly #children: ManagedProcess[];

  /**
   * @param spawnNode - Starts the process of a node; ids start at 1. With `joining`, it erases the data directory and
   *   joins the cluster as a new node.
   */
  private constructor(endpoints: readonly string[], spawnNode: (nodeId: number, joining: boolean) => ManagedProcess) {
    this.endpoints = endpoints;
    this.#spawnNode = spawnNode;
    this.#children = endpoints.map((_, i) => spawnNode(i + 1, false));
  }

  /** Starts the nodes and waits for a leader. */
  static async start(workspace: Workspace, options: EraftClusterOptions): Promise<EraftCluster> {
    const { nodes, name = 'eraft', flags = [] } = options;
    const ports = await choosePorts(0, 2 * nodes);
    const endpoints = ports.slice(0, nodes).map((port) => `127.0.0.1:${port}`);
    const peers = ports.slice(nodes).map((port) => `127.0.0.1:${port}`);
    const peerList = peers.map((address, i) => `${i + 1}=${address}`).join(',');
    const cluster = new EraftCluster(endpoints, (nodeId, joining) => {
      const dataDir = join(workspace.dir, name, `node-${nodeId}`);
      if (joining) rmSync(dataDir, { recursive: true, force: true });
      mkdirSync(dataDir, { recursive: true });
      const [program, baseArgs] = ERAFT_COMMAND;
      const nodeArgs = ['--data-dir', dataDir, '--listen', endpoints[nodeId - 1] ?? ''];
      const bootstrapArgs = ['--id', String(nodeId), ...(nodes === 1 ? [] : ['--peers', peerList])];
      const joinArgs = ['--join', endpoints.join(','), '--peer-listen', peers[nodeId - 1] ?? ''];
      const membershipArgs = joining ? joinArgs : bootstrapArgs;
      const args = [
        ...baseArgs,
        'serve',
        '--until-input-ends',
        ...nodeArgs,
        ...membershipArgs,
        '--log-level',
        'warn',
        ...flags,
      ];
      return workspace.start(program, args, { env: cleanEnvironment() });
    });
    cluster.credentials = options.credentials ?? {};
    await Promise.all(cluster.#children.map((child) => waitUntilServing(child)));
    await cluster.leaderEndpoint();
    return cluster;
  }

  /** The process ids of the running nodes. */
  get pids(): readonly number[] {
    return this.#children.filter((child) => child.running).map((child) => child.pid);
  }

  /**
   * Returns the client address of the current leader.
   *
   * @throws ProcessError if no leader is elected within 30 seconds.
   */
  async leaderEndpoint(): Promise<string> {
    return this.endpoints[(await this.leaderId()) - 1] ?? '';
  }

  /** @throws ProcessError if no leader is elected within 30 seconds. */
  async leaderId(): Promise<number> {
    let id: number | null = null;
    const running = this.#children.find((child) => child.running);
    await running?.waitUntil(async () => {
      id = (await this.#fetchStatus())?.leader ?? null;
      return id !== null;
    });
    return id ?? 0;
  }

  /** Returns the status of every node, or an empty array if the status request fails. */
  async nodeSummaries(): Promise<readonly NodeSummary[]> {
    return (await this.#fetchStatus())?.nodes ?? [];
  }

  /** Sends SIGKILL and waits for the process to exit. */
  async killNode(nodeId: number): Promise<void> {
    const child = this.#child(nodeId);
    child.kill();
    await child.exited;
  }

  /** Sends SIGTERM and waits for the process to exit. */
  async stopNode(nodeId: number): Promise<void> {
    await this.#child(nodeId).stop();
  }

  /** Restarts a stopped node and waits until it serves. */
  startNode(nodeId: number): Promise<void> {
    return this.#replaceProcess(nodeId, false);
  }

  /**
   * Simulates the replacement of a stopped node whose disk is lost: starts a new node on its addresses with an empty
   * data directory, and waits until it serves as a learner.
   */
  startReplacement(nodeId: number): Promise<void> {
    return this.#replaceProcess(nodeId, true);
  }

  async #replaceProcess(nodeId: number, joining: boolean): Promise<void> {
    const child = this.#spawnNode(nodeId, joining);
    this.#children[nodeId - 1] = child;
    await waitUntilServing(child);
  }

  /** Waits until the node has applied all entries that were committed at the time of the call. */
  async waitForCatchUp(nodeId: number): Promise<void> {
    let targetIndex = 0;
    await this.#child(nodeId).waitUntil(async () => {
      const summaries = await this.nodeSummaries();
      if (targetIndex === 0) targetIndex = Math.max(0, ...summaries.map(({ commitIndex }) => commitIndex ?? 0));
      return targetIndex > 0 && (summaries.find(({ id }) => id === nodeId)?.appliedIndex ?? 0) >= targetIndex;
    }, CATCH_UP_TIMEOUT_MS);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#children.map((child) => child.stop()));
  }

  #child(nodeId: number): ManagedProcess {
    const child = this.#children[nodeId - 1];
    if (child === undefined) throw new RangeError(`unknown node ${nodeId}`);
    return child;
  }

  /** Fetches the cluster status from the first running node. Returns undefined if the request fails. */
  async #fetchStatus(): Promise<StatusResponse | undefined> {
    const endpoint = this.endpoints[this.#children.findIndex((child) => child.running)];
    const options = { ...this.credentials, timeoutMs: 2_000 };
    const response = await httpGet(endpoint ?? '', '/v1/status', options).catch(() => undefined);
    return response?.status === 200 ? JSON.parse(response.body) : undefined;
  }
}

function waitUntilServing(child: ManagedProcess): Promise<void> {
  return child.waitUntil(() => child.stdout.includes(SERVING_MARKER), SERVING_TIMEOUT_MS);
}
