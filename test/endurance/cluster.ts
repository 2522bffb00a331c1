// The cluster of the endurance test: five `eraft serve` processes with TLS, and the means to inject faults into them. A
// preloaded library, support/disk-faults.c, injects both disk and network faults.
import { execFile } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Client } from '../../ts/client.js';
import { CLI_PATH, cleanEnvironment } from '../support/cli.js';
import { makeNextVersion } from '../support/next-version.js';
import { freePort } from '../support/ports.js';
import { buildFaultLibrary } from '../support/process-cluster.js';
import { ServerProcess } from '../support/server-process.js';

export const MACHINE_COUNT = 5;
/** The timeout of client calls. It is longer than any delay that a single fault should cause. */
export const CALL_TIMEOUT_MS = 60_000;

/** Small sizes, so that log compaction, snapshot transfers and cache eviction all happen within minutes. */
const SIZE_FLAGS = Object.entries({
  'segment-bytes': '9MiB',
  'max-log-bytes': '40MiB',
  'flush-log-bytes': '8MiB',
  'memtable-bytes': '8MiB',
  'cache-bytes': '16MiB',
}).flatMap(([name, size]) => [`--${name}`, size]);

/** An emulated machine: the ports and the process of one node. A replacement node keeps the ports and gets a new id. */
export interface Machine {
  /** The id of the node that currently runs on this machine. */
  id: number;
  /** The port for clients. */
  readonly port: number;
  readonly peerPort: number;
  server?: ServerProcess;
}

export class EnduranceCluster {
  readonly rootDir: string;
  readonly machines: Machine[] = [];
  /** The path of the CLI of the installed eraft version. `installNextVersion` changes it. */
  executable = CLI_PATH;
  #lastId = 0;

  constructor(rootDir: string) {
    this.rootDir = rootDir;
  }

  async open(): Promise<void> {
    buildFaultLibrary(this.#path('faults.so'));
    await this.#runCertCommand('init', '127.0.0.1');
    while (this.machines.length < MACHINE_COUNT) {
      const machine = { id: 0, port: await freePort(), peerPort: await freePort() };
      this.machines.push(machine);
      await this.startAsNewNode(machine);
    }
  }

  connect(): Promise<Client> {
    const endpoints = this.machines.map(({ port }) => `127.0.0.1:${port}`);
    return Client.connect(endpoints, { timeoutMs: CALL_TIMEOUT_MS, tls: { ca: this.#path('certs/ca.crt') } });
  }

  /** Starts a node on this machine with an empty data directory and the next unused id. */
  async startAsNewNode(machine: Machine): Promise<void> {
    rmSync(this.dataDir(machine), { recursive: true, force: true });
    machine.id = ++this.#lastId;
    await this.renewCertificate(machine);
    await this.start(machine);
  }

  async start(machine: Machine): Promise<void> {
    const { id, port, peerPort } = machine;
    const peerAddresses = this.machines
      .filter((other) => other !== machine)
      .map((other) => `127.0.0.1:${other.peerPort}`);
    const files = { ca: 'ca.crt', cert: `node-${id}.crt`, key: `node-${id}.key` };
    const flags = [
      ...SIZE_FLAGS,
      ...Object.entries(files).flatMap(([name, file]) => [`--tls-${name}`, this.#path(`certs/${file}`)]),
      // Node 1 starts the cluster alone, and all others join it.
      ...(id === 1 ? [] : ['--join', peerAddresses.join(',')]),
    ];
    const env = {
      LD_PRELOAD: this.#path('faults.so'),
      // The path prefix of the flag files that `injectFault` creates.
      ERAFT_DISK_FAULTS: this.#path(`faults-${port}`),
      // The `cut` fault spares this port, so that clients can still reach the node.
      OPEN_PORT: String(port),
    };
    const launchOptions = { executable: this.executable, env };
    machine.server = await ServerProcess.launch(launchOptions, this.dataDir(machine), port, peerPort, ...flags);
  }

  /** Issues a new certificate for the node, overwriting its current one. */
  async renewCertificate({ id }: Machine): Promise<void> {
    await this.#runCertCommand('node', String(id), '127.0.0.1', '--force');
  }

  /** Installs a fake next version of eraft, to test a rolling upgrade. Processes that start from now on use it. */
  installNextVersion(): void {
    makeNextVersion(this.#path('next'));
    this.executable = this.#path('next/build/ts/cli/main.js');
  }

  /** Runs a CLI command of the installed version. */
  async runCli(...args: string[]): Promise<void> {
    await promisify(execFile)(process.execPath, [this.executable, ...args], { env: cleanEnvironment() });
  }

  /**
   * Activates a fault by creating its flag file, and returns a function that heals it.
   *
   * - `cut` partitions the node from all peers.
   * - `cut-N` breaks its connections to port N.
   * - `full` makes disk allocations fail with ENOSPC.
   * - `stall` blocks fsync.
   */
  injectFault({ port }: Machine, fault: 'cut' | `cut-${number}` | 'full' | 'stall'): () => void {
    const path = this.#path(`faults-${port}.${fault}`);
    writeFileSync(path, '');
    return () => rmSync(path);
  }

  dataDir({ port }: Machine): string {
    return this.#path(`data-${port}`);
  }

  async close(): Promise<void> {
    for (const { server } of this.machines) await server?.stop('SIGKILL');
  }

  async #runCertCommand(...args: string[]): Promise<void> {
    await this.runCli('cert', ...args, '--dir', this.#path('certs'));
  }

  #path(name: string): string {
    return join(this.rootDir, name);
  }
}
