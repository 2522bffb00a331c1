// The cluster of the endurance test: five `eraft serve` processes with TLS, and the means to inject faults into them.
import { execFile } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { Client } from '../../ts/client.js';
import { cleanEnvironment, MAIN } from '../support/cli.js';
import { makeNextVersion } from '../support/next-version.js';
import { freePort } from '../support/ports.js';
import { buildFaults } from '../support/process-cluster.js';
import { Server } from '../support/server-process.js';

export const MACHINES = 5;
/** No single fault may delay a call for this long. */
export const PATIENCE_MS = 60_000;

/** Small sizes, so that log compaction, snapshot transfers and cache eviction all happen within minutes. */
const SIZES = Object.entries({
  'segment-bytes': '9MiB',
  'max-log-bytes': '40MiB',
  'flush-log-bytes': '8MiB',
  'memtable-bytes': '8MiB',
  'cache-bytes': '16MiB',
}).flatMap(([name, size]) => [`--${name}`, size]);

/** The ports and the process of one node. A replacement node keeps the ports and gets a new id. */
export interface Machine {
  id: number;
  readonly port: number;
  readonly peerPort: number;
  server?: Server;
}

export class Site {
  readonly folder: string;
  readonly machines: Machine[] = [];
  /** The CLI of the installed version. */
  executable = MAIN;
  #lastId = 0;

  constructor(folder: string) {
    this.folder = folder;
  }

  async open(): Promise<void> {
    buildFaults(this.#path('faults.so'));
    await this.#cert('init', '127.0.0.1');
    while (this.machines.length < MACHINES) {
      const machine = { id: 0, port: await freePort(), peerPort: await freePort() };
      this.machines.push(machine);
      await this.startAnew(machine);
    }
  }

  connect(): Promise<Client> {
    const endpoints = this.machines.map(({ port }) => `127.0.0.1:${port}`);
    return Client.connect(endpoints, { timeoutMs: PATIENCE_MS, tls: { ca: this.#path('certs/ca.crt') } });
  }

  /** Starts a node on this machine with an empty data directory and the next unused id. */
  async startAnew(machine: Machine): Promise<void> {
    rmSync(this.dataDir(machine), { recursive: true, force: true });
    machine.id = ++this.#lastId;
    await this.renew(machine);
    await this.start(machine);
  }

  async start(machine: Machine): Promise<void> {
    const { id, port, peerPort } = machine;
    const others = this.machines.filter((other) => other !== machine).map((other) => `127.0.0.1:${other.peerPort}`);
    const files = { ca: 'ca.crt', cert: `node-${id}.crt`, key: `node-${id}.key` };
    const flags = [
      ...SIZES,
      ...Object.entries(files).flatMap(([name, file]) => [`--tls-${name}`, this.#path(`certs/${file}`)]),
      ...(id === 1 ? [] : ['--join', others.join(',')]),
    ];
    const env = {
      LD_PRELOAD: this.#path('faults.so'),
      ERAFT_DISK_FAULTS: this.#path(`faults-${port}`),
      OPEN_PORT: String(port),
    };
    const how = { executable: this.executable, env };
    machine.server = await Server.launch(how, this.dataDir(machine), port, peerPort, ...flags);
  }

  /** Issues a new certificate for the node, overwriting its current one. */
  async renew({ id }: Machine): Promise<void> {
    await this.#cert('node', String(id), '127.0.0.1', '--force');
  }

  /** Installs the next version. Processes that start from now on use it. */
  installNextVersion(): void {
    makeNextVersion(this.#path('next'));
    this.executable = this.#path('next/build/ts/cli/main.js');
  }

  /** Runs a CLI command of the installed version. */
  async run(...args: string[]): Promise<void> {
    await promisify(execFile)(process.execPath, [this.executable, ...args], { env: cleanEnvironment() });
  }

  /** Activates one of the faults of disk-faults.c, and returns a function that heals it. */
  afflict({ port }: Machine, fault: 'cut' | `cut-${number}` | 'full' | 'stall'): () => void {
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

  async #cert(...args: string[]): Promise<void> {
    await this.run('cert', ...args, '--dir', this.#path('certs'));
  }

  #path(name: string): string {
    return join(this.folder, name);
  }
}
