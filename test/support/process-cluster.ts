// A three-node cluster of real processes for fault tests. Tests can partition its network and make its disks stall,
// fail or fill up.
import assert from 'node:assert/strict';
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { Client, type ClientOptions } from '../../ts/client.js';
import type { FullNodeStatus } from '../../ts/kv/status/status.js';
import { CLI_PATH } from './cli.js';
import { LinkProxy } from './link-proxy.js';
import { freePort } from './ports.js';

/** The CLI of the current build. */
export const EXECUTABLE = CLI_PATH;
const DISK_FAULTS_SOURCE = fileURLToPath(new URL('../../../test/support/disk-faults.c', import.meta.url));

const START_ATTEMPTS_MAX = 20;
/** The delay between status requests, so that polling does not take CPU time from the nodes. */
const POLL_MS = 20;

/**
 * `stall` blocks fsync, `slow` delays it, and `fail` makes it return EIO. `full` and `quota` make calls that allocate
 * disk space fail with ENOSPC and EDQUOT.
 */
type DiskFault = 'stall' | 'slow' | 'full' | 'quota' | 'fail';

interface NodeProcess {
  readonly id: number;
  readonly dir: string;
  readonly clientPort: number;
  readonly peerPort: number;
  executable: string;
  process: ChildProcess | undefined;
  log: string;
  /** Emits 'log' whenever `log`, the process's stdout and stderr, has grown. */
  readonly output: EventEmitter;
}

/** Selects the faults that can be injected. By default, nodes use the network and the disk directly. */
export interface ClusterOptions {
  /** Routes peer connections through proxies, so that `isolate` and `blockOneWay` can partition them. */
  readonly partitionable?: boolean;
  /** Preloads the fault library that `setDiskFault` controls. */
  readonly faultyDisks?: boolean;
  /** Additional flags for `eraft serve`. */
  readonly flags?: readonly string[];
  /** Additional flags for one node. */
  readonly flagsOf?: (id: number) => readonly string[];
  /** Additional environment variables for the nodes. */
  readonly env?: Readonly<Record<string, string>>;
}

/** A port on which no process listens. */
const UNUSED_PORT = 1;

/** Compiles disk-faults.c into a shared library for LD_PRELOAD. */
export function buildFaultLibrary(library: string): void {
  execFileSync('gcc', ['-O1', '-shared', '-fPIC', '-o', library, DISK_FAULTS_SOURCE, '-ldl']);
}

export class ProcessCluster {
  readonly #rootDir = mkdtempSync(join(tmpdir(), 'eraft-cluster-'));
  readonly #nodes: NodeProcess[] = [];
  /** The proxy for each ordered pair of nodes, keyed by `<from>-<to>`. */
  readonly #links = new Map<string, LinkProxy>();
  readonly #options: ClusterOptions;
  readonly #clients: Client[] = [];

  private constructor(options: ClusterOptions) {
    this.#options = options;
  }

  static async start(options: ClusterOptions = {}): Promise<ProcessCluster> {
    const cluster = await ProcessCluster.prepare(options);
    await cluster.startAll();
    return cluster;
  }

  /** Assigns data directories and ports but starts no process, so that a test can populate the directories first. */
  static async prepare(options: ClusterOptions = {}): Promise<ProcessCluster> {
    const cluster = new ProcessCluster(options);
    if (options.faultyDisks) buildFaultLibrary(cluster.#faultLibraryPath);
    for (const id of [1, 2, 3]) {
      const dir = join(cluster.#rootDir, `node-${id}`);
      cluster.#nodes.push({
        id,
        dir,
        clientPort: await freePort(),
        peerPort: await freePort(),
        executable: EXECUTABLE,
        process: undefined,
        log: '',
        output: new EventEmitter(),
      });
    }
    if (options.partitionable) await cluster.#openLinks();
    return cluster;
  }

  /** Starts all nodes. If one fails to start, stops the cluster and throws. */
  async startAll(): Promise<void> {
    const started = await Promise.allSettled(this.ids.map((id) => this.start(id)));
    const failed = started.find((start) => start.status === 'rejected');
    if (failed === undefined) return;
    await this.stop();
    throw failed.reason;
  }

  /**
   * Returns the value of `--peers` for node `from`. In a partitionable cluster, each node reaches its peers through its
   * own proxies. Without `from`, returns the real addresses.
   */
  peersFlag(from = 0): string {
    return this.#nodes.map((peer) => `${peer.id}=127.0.0.1:${this.#peerPortSeenBy(from, peer)}`).join(',');
  }

  get ids(): readonly number[] {
    return this.#nodes.map((node) => node.id);
  }

  get endpoints(): string[] {
    return this.#nodes.map((node) => `127.0.0.1:${node.clientPort}`);
  }

  dataDir(id: number): string {
    return this.#node(id).dir;
  }

  /** Returns the node's output since its last start. */
  log(id: number): string {
    return this.#node(id).log;
  }

  /** Resolves when the node's output since its last start contains `text`. */
  async waitForLog(id: number, text: string): Promise<void> {
    const node = this.#node(id);
    while (!node.log.includes(text)) await once(node.output, 'log');
  }

  /** Resolves when every node has learned the directory id of every peer. */
  async waitForMembership(): Promise<void> {
    for (;;) {
      const statuses = await Promise.all(this.#nodes.map((node) => fetchOwnStatus(node)));
      if (statuses.every((status) => status?.peers.every((peer) => peer.directoryId !== null))) return;
      await delay(POLL_MS);
    }
  }

  /**
   * Starts a node and waits until it is serving. If another process has taken one of its ports, prints the sockets on
   * those ports and retries.
   */
  async start(id: number): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#launch(id);
      } catch (error) {
        if (attempt === START_ATTEMPTS_MAX || !String(error).includes('ERAFT_PORT_IN_USE')) throw error;
        process.stderr.write(`${error}\n${describeSockets(this.#node(id))}\n`);
      }
    }
  }

  async #launch(id: number): Promise<void> {
    const node = this.#node(id);
    const peersFlag = this.peersFlag(id);
    const child = spawn(
      process.execPath,
      [
        node.executable,
        'serve',
        ...['--id', String(id), '--dir', node.dir, '--peers', peersFlag],
        ...(this.#options.flags ?? []),
        ...(this.#options.flagsOf?.(id) ?? []),
        ...['--listen', `127.0.0.1:${node.clientPort}`, '--peer-listen', `127.0.0.1:${node.peerPort}`],
      ],
      { stdio: ['ignore', 'pipe', 'pipe'], env: this.#environment(id) },
    );
    node.process = child;
    const listening = new Promise<void>((resolve, reject) => {
      const onOutput = (chunk: Buffer): void => {
        node.log += chunk.toString();
        node.output.emit('log');
        if (/"event":"serving"/.test(node.log)) resolve();
      };
      child.stdout.on('data', onOutput);
      child.stderr.on('data', onOutput);
      child.once('close', (code, signal) => reject(new Error(`node ${id} exited (${code ?? signal}):\n${node.log}`)));
    });
    node.log = '';
    await listening;
  }

  /** Sends SIGKILL and waits for the process to exit. */
  async kill(id: number): Promise<void> {
    const child = this.#runningProcess(id);
    child.kill('SIGKILL');
    if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
    this.#node(id).process = undefined;
  }

  /**
   * Stops the node with SIGTERM if it is running, then starts `executable` on the same data directory.
   *
   * @throws If the node fails to start.
   */
  async restartWithVersion(id: number, executable: string): Promise<void> {
    const node = this.#node(id);
    if (node.process?.exitCode === null) {
      node.process.kill('SIGTERM');
      assert.equal(await this.waitForExit(id), 0, node.log);
    }
    node.executable = executable;
    await this.start(id);
  }

  /** Waits for the node's process to exit, and returns its exit code. */
  async waitForExit(id: number): Promise<number | null> {
    const child = this.#runningProcess(id);
    if (child.exitCode === null && child.signalCode === null) await once(child, 'exit');
    this.#node(id).process = undefined;
    return child.exitCode;
  }

  signal(id: number, signal: 'SIGSTOP' | 'SIGCONT' | 'SIGINT'): void {
    this.#runningProcess(id).kill(signal);
  }

  /** Partitions the node from all its peers. Clients can still reach it. */
  isolate(id: number): void {
    for (const [name, link] of this.#links) if (name.split('-').includes(String(id))) link.partition();
  }

  /** Delays the traffic between the node and its peers by `ms` in each direction. */
  delayNetwork(id: number, ms: number): void {
    for (const [name, link] of this.#links) if (name.split('-').includes(String(id))) link.delay(ms);
  }

  /** Drops all traffic on connections from `from` to `to`. Connections in the opposite direction still work. */
  blockOneWay(from: number, to: number): void {
    this.#links.get(`${from}-${to}`)?.blackhole();
  }

  heal(): void {
    for (const link of this.#links.values()) link.heal();
  }

  setDiskFault(id: number, fault: DiskFault, enabled: boolean): void {
    const path = `${this.#faultFilePrefix(id)}.${fault}`;
    if (enabled) writeFileSync(path, '');
    else rmSync(path, { force: true });
  }

  /** Connects a client, which `stop` closes. */
  async client(endpoints = this.endpoints, options: ClientOptions = {}): Promise<Client> {
    const client = await Client.connect(endpoints, options);
    this.#clients.push(client);
    return client;
  }

  /** Waits until a node other than `excludedId` is the leader according to a quorum, and returns its id. */
  async leader(excludedId?: number): Promise<number> {
    for (;;) {
      const views = await Promise.all(this.#nodes.map((node) => leaderView(node)));
      for (const { id, term, leader } of views) {
        if (id !== leader || id === excludedId) continue;
        const supporters = views.filter((view) => view.leader === id && view.term === term);
        if (supporters.length * 2 > this.#nodes.length) return id;
      }
      await delay(POLL_MS);
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close({ timeoutMs: 1 })));
    for (const node of this.#nodes) if (node.process) await this.kill(node.id);
    for (const link of this.#links.values()) link.close();
    rmSync(this.#rootDir, { recursive: true, force: true });
  }

  get #faultLibraryPath(): string {
    return join(this.#rootDir, 'disk-faults.so');
  }

  /** The fault library injects a fault while the file `<prefix>.<fault>` exists. */
  #faultFilePrefix(id: number): string {
    return join(this.#rootDir, `faults-${id}`);
  }

  #environment(id: number): NodeJS.ProcessEnv {
    const env = { ...process.env, ERAFT_DRAIN_PERIOD_MS: '0', ...this.#options.env };
    if (!this.#options.faultyDisks) return env;
    return { ...env, LD_PRELOAD: this.#faultLibraryPath, ERAFT_DISK_FAULTS: this.#faultFilePrefix(id) };
  }

  /** Returns the port under which `peer` appears in the `--peers` flag of node `id`. */
  #peerPortSeenBy(id: number, peer: NodeProcess): number {
    // A node advertises the address that its own `--peers` flag lists for it. With the real port there, its peers would
    // bypass the proxies.
    if (this.#links.size > 0 && id === peer.id) return UNUSED_PORT;
    return this.#links.get(`${id}-${peer.id}`)?.port ?? peer.peerPort;
  }

  async #openLinks(): Promise<void> {
    for (const from of this.#nodes) {
      for (const to of this.#nodes) {
        if (from !== to) this.#links.set(`${from.id}-${to.id}`, await LinkProxy.open(() => to.peerPort));
      }
    }
  }

  #node(id: number): NodeProcess {
    const node = this.#nodes.find((candidate) => candidate.id === id);
    assert.ok(node, `unknown node ${id}`);
    return node;
  }

  #runningProcess(id: number): ChildProcess {
    const child = this.#node(id).process;
    assert.ok(child, `node ${id} is not running`);
    return child;
  }
}

/** Returns the output of `ss` for the node's ports, to diagnose a port conflict. */
function describeSockets({ clientPort, peerPort }: NodeProcess): string {
  const ss = spawnSync('ss', ['-tanp'], { encoding: 'utf8' });
  const lines = (ss.stdout ?? '').split('\n');
  return lines.filter((line) => [clientPort, peerPort].some((port) => line.includes(`:${port}`))).join('\n');
}

/**
 * Returns the node's own entry in its status response, or undefined if the request fails. Works on a partitioned node
 * too.
 */
async function fetchOwnStatus(node: NodeProcess): Promise<FullNodeStatus | undefined> {
  const url = `http://127.0.0.1:${node.clientPort}/v1/status`;
  const response = await fetch(url, { signal: AbortSignal.timeout(2_000) }).catch(() => undefined);
  if (!response?.ok) return undefined;
  const status = (await response.json().catch(() => undefined)) as { nodes: FullNodeStatus[] } | undefined;
  return status?.nodes.find((candidate) => candidate.id === node.id);
}

/** Returns the term and the leader as this node sees them. Both are 0 if unknown. */
async function leaderView(node: NodeProcess): Promise<{ id: number; term: number; leader: number }> {
  const status = await fetchOwnStatus(node);
  return { id: node.id, term: status?.term ?? 0, leader: status?.leader ?? 0 };
}
