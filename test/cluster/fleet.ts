// A cluster of `eraft serve` processes in which nodes join and leave while clients write.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { Client } from '../../ts/client.js';
import { withFolder } from '../support/directories.js';
import { freePort } from '../support/ports.js';
import { Server } from '../support/server-process.js';
import { Workload } from './workload.js';

const WRITERS = 16;

/** A cluster whose nodes are started one at a time. Node 1 bootstraps it, and the other nodes join. */
export class Fleet {
  readonly #folder: string;
  readonly #servers = new Map<number, Server>();
  readonly #ports = new Map<number, readonly [number, number]>();

  constructor(folder: string) {
    this.#folder = folder;
  }

  /** Starts the node, or restarts it on its existing data directory. */
  async start(machine: number): Promise<Server> {
    const ports = this.#ports.get(machine) ?? ([await freePort(), await freePort()] as const);
    const others = [...this.#ports.keys()].filter((other) => other !== machine).map((other) => this.endpoint(other));
    this.#ports.set(machine, ports);
    const options = machine === 1 ? [] : ['--join', others.join(',')];
    const server = await Server.start(this.#dir(machine), ...ports, ...options);
    this.#servers.set(machine, server);
    return server;
  }

  async stop(machine: number, signal?: NodeJS.Signals): Promise<void> {
    await this.#servers.get(machine)?.stop(signal);
  }

  /** Kills the node and deletes its data directory. */
  async lose(machine: number): Promise<void> {
    await this.stop(machine, 'SIGKILL');
    rmSync(this.#dir(machine), { recursive: true });
    this.#ports.delete(machine);
  }

  async stopAll(): Promise<void> {
    for (const server of this.#servers.values()) await server.stop('SIGKILL');
  }

  endpoint(machine: number): string {
    return `127.0.0.1:${this.#ports.get(machine)?.[0]}`;
  }

  #dir(machine: number): string {
    return join(this.#folder, `${machine}`);
  }
}

/**
 * Starts node 1 and a write workload, and runs `body`. Then asserts that no write failed, was lost or was applied
 * twice.
 *
 * @param body - Returns the id of a running node, through which the writes are verified.
 */
export async function underLoad(
  body: (fleet: Fleet, client: Client, load: Workload, first: Server) => Promise<number>,
): Promise<void> {
  await withFolder(async (folder) => {
    const fleet = new Fleet(folder);
    try {
      const first = await fleet.start(1);
      // the client discovers the other nodes
      const client = await Client.connect(fleet.endpoint(1), { timeoutMs: 30_000 });
      const load = new Workload([client]);
      load.start(WRITERS);
      const left = await body(fleet, client, load, first);
      await load.progress(100);
      await load.stop();
      assert.deepEqual([load.refused, load.unknown], [0, 0]);
      const another = await Client.connect(fleet.endpoint(left), { timeoutMs: 30_000 });
      await load.verify(another);
      await another.close();
      await client.close();
    } finally {
      await fleet.stopAll();
    }
  });
}
