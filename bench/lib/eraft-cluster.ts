// A local eraft cluster in which each node is an `eraft serve` process, as in production.
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { choosePorts } from '../../ts/cli/cluster/ports.js';
import { SERVING_MARKER } from '../../ts/cli/cluster/replica.js';
import type { Child } from './processes.js';
import type { Workplace } from './workplace.js';

const MAIN = fileURLToPath(new URL('../../ts/cli/main.js', import.meta.url));

/** The program and leading arguments that run the `eraft` CLI. */
export const ERAFT = [process.execPath, [MAIN]] as const;

export interface EraftClusterOptions {
  readonly replicas: number;
  /** The cluster's subdirectory in the workspace. Default: `eraft`. */
  readonly name?: string;
  /** Extra flags for `eraft serve`. */
  readonly flags?: readonly string[];
}

/** Long, because a node may have to read gigabytes of log before it serves. */
const SERVING_TIMEOUT_MS = 120_000;
const CATCH_UP_TIMEOUT_MS = 3_600_000;

/** The fields of a node's entry in `/v1/status` that the benchmarks use. */
export interface ReplicaFacts {
  readonly id: number;
  readonly reachable: boolean;
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly logBytes: number;
}

interface Status {
  readonly leader: number | null;
  readonly replicas: readonly ReplicaFacts[];
}

/** Returns the environment without `ERAFT_*` variables, which would reconfigure the nodes and the load generator. */
export function cleanEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('ERAFT_')));
}

export class EraftCluster {
  /** The client address (`host:port`) of each node, in order of node id. */
  readonly endpoints: readonly string[];
  readonly #start: (nodeId: number, joins: boolean) => Child;
  readonly #children: Child[];

  /**
   * @param spawnNode - Starts the process of a node; ids start at 1. With `joining`, it erases the data directory and
   *   joins the cluster as a new node.
   */
  private constructor(endpoints: readonly string[], start: (nodeId: number, joins: boolean) => Child) {
    this.endpoints = endpoints;
    this.#start = start;
    this.#children = endpoints.map((_, i) => start(i + 1, false));
  }

  /** Starts the nodes and waits for a leader. */
  static async start(place: Workplace, options: EraftClusterOptions): Promise<EraftCluster> {
    const { replicas, name = 'eraft', flags = [] } = options;
    const ports = await choosePorts(0, 2 * replicas);
    const endpoints = ports.slice(0, replicas).map((port) => `127.0.0.1:${port}`);
    const peers = ports.slice(replicas).map((port) => `127.0.0.1:${port}`);
    const all = peers.map((address, i) => `${i + 1}=${address}`).join(',');
    const cluster = new EraftCluster(endpoints, (replica, joins) => {
      const dataDir = join(place.folder, name, `node-${replica}`);
      if (joins) rmSync(dataDir, { recursive: true, force: true });
      mkdirSync(dataDir, { recursive: true });
      const [program, before] = ERAFT;
      const own = ['--data-dir', dataDir, '--listen', endpoints[replica - 1] ?? ''];
      const first = ['--id', String(replica), ...(replicas === 1 ? [] : ['--peers', all])];
      const later = ['--join', endpoints.join(','), '--peer-listen', peers[replica - 1] ?? ''];
      const origin = joins ? later : first;
      const args = [...before, 'serve', '--until-input-ends', ...own, ...origin, '--log-level', 'warn', ...flags];
      return place.start(program, args, { env: cleanEnvironment() });
    });
    await Promise.all(cluster.#children.map((child) => serving(child)));
    await cluster.leader();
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
  async leader(): Promise<string> {
    return this.endpoints[(await this.leaderId()) - 1] ?? '';
  }

  /** @throws ProcessError if no leader is elected within 30 seconds. */
  async leaderId(): Promise<number> {
    let found: number | null = null;
    const running = this.#children.find((child) => child.running);
    await running?.ready(async () => {
      found = (await this.#status())?.leader ?? null;
      return found !== null;
    });
    return found ?? 0;
  }

  /** Returns the status of every node, or an empty array if the status request fails. */
  async facts(): Promise<readonly ReplicaFacts[]> {
    return (await this.#status())?.replicas ?? [];
  }

  /** Sends SIGKILL and waits for the process to exit. */
  async killReplica(replica: number): Promise<void> {
    const child = this.#child(replica);
    child.kill();
    await child.ended;
  }

  /** Sends SIGTERM and waits for the process to exit. */
  async stopReplica(replica: number): Promise<void> {
    await this.#child(replica).stop();
  }

  /** Restarts a stopped node and waits until it serves. */
  startReplica(replica: number): Promise<void> {
    return this.#replaceProcess(replica, false);
  }

  /**
   * Simulates the replacement of a stopped node whose disk is lost: starts a new node on its addresses with an empty
   * data directory, and waits until it serves as a learner.
   */
  joinInPlaceOf(replica: number): Promise<void> {
    return this.#replaceProcess(replica, true);
  }

  async #replaceProcess(replica: number, joins: boolean): Promise<void> {
    const child = this.#start(replica, joins);
    this.#children[replica - 1] = child;
    await serving(child);
  }

  /** Waits until the node has applied all entries that were committed at the time of the call. */
  async caughtUp(replica: number): Promise<void> {
    let goal = 0;
    await this.#child(replica).ready(async () => {
      const facts = await this.facts();
      if (goal === 0) goal = Math.max(0, ...facts.map(({ commitIndex }) => commitIndex ?? 0));
      return goal > 0 && (facts.find(({ id }) => id === replica)?.appliedIndex ?? 0) >= goal;
    }, CATCH_UP_TIMEOUT_MS);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#children.map((child) => child.stop()));
  }

  #child(replica: number): Child {
    const child = this.#children[replica - 1];
    if (child === undefined) throw new RangeError(`unknown node ${replica}`);
    return child;
  }

  /** Fetches the cluster status from the first running node. Returns undefined if the request fails. */
  async #status(): Promise<Status | undefined> {
    const endpoint = this.endpoints[this.#children.findIndex((child) => child.running)];
    const url = `http://${endpoint}/v1/status`;
    const answer = await fetch(url, { signal: AbortSignal.timeout(2_000) }).catch(() => undefined);
    return answer?.ok === true ? ((await answer.json()) as Status) : undefined;
  }
}

function serving(child: Child): Promise<void> {
  return child.ready(() => child.stdout.includes(SERVING_MARKER), SERVING_TIMEOUT_MS);
}
