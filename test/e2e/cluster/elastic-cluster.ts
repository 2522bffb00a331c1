// A cluster of `eraft serve` processes in which nodes join and leave while clients write.
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { Client } from '../../../ts/client.js';
import { withTempDir } from '../../support/directories.js';
import { freePort } from '../../support/ports.js';
import { ServerProcess } from '../../support/server-process.js';
import { AppendWorkload } from './append-workload.js';

const WRITER_COUNT = 16;

/** A cluster whose nodes are started one at a time. Node 1 bootstraps it, and the other nodes join. */
export class ElasticCluster {
  readonly #rootDir: string;
  readonly #servers = new Map<number, ServerProcess>();
  /** The client port and the peer port of each node. */
  readonly #ports = new Map<number, readonly [number, number]>();

  constructor(rootDir: string) {
    this.#rootDir = rootDir;
  }

  /** Starts the node, or restarts it on its existing data directory. */
  async start(nodeId: number): Promise<ServerProcess> {
    const ports = this.#ports.get(nodeId) ?? ([await freePort(), await freePort()] as const);
    const otherEndpoints = [...this.#ports.keys()]
      .filter((other) => other !== nodeId)
      .map((other) => this.endpoint(other));
    this.#ports.set(nodeId, ports);
    const joinArgs = nodeId === 1 ? [] : ['--join', otherEndpoints.join(',')];
    const server = await ServerProcess.start(this.#dir(nodeId), ...ports, ...joinArgs);
    this.#servers.set(nodeId, server);
    return server;
  }

  async stop(nodeId: number, signal?: NodeJS.Signals): Promise<void> {
    await this.#servers.get(nodeId)?.stop(signal);
  }

  /** Kills the node and deletes its data directory. */
  async destroy(nodeId: number): Promise<void> {
    await this.stop(nodeId, 'SIGKILL');
    rmSync(this.#dir(nodeId), { recursive: true });
    this.#ports.delete(nodeId);
  }

  async stopAll(): Promise<void> {
    for (const server of this.#servers.values()) await server.stop('SIGKILL');
  }

  /** Returns the node's client address. */
  endpoint(nodeId: number): string {
    return `127.0.0.1:${this.#ports.get(nodeId)?.[0]}`;
  }

  #dir(nodeId: number): string {
    return join(this.#rootDir, `${nodeId}`);
  }
}

/**
 * Starts node 1 and a write workload, and runs `body`. Then asserts that no write failed, was lost or was applied
 * twice.
 *
 * @param body - Returns the id of a running node, through which the writes are verified.
 */
export async function withClusterUnderLoad(
  body: (cluster: ElasticCluster, client: Client, load: AppendWorkload, firstServer: ServerProcess) => Promise<number>,
): Promise<void> {
  await withTempDir(async (rootDir) => {
    const cluster = new ElasticCluster(rootDir);
    try {
      const firstServer = await cluster.start(1);
      // The client discovers the other nodes.
      const client = await Client.connect(cluster.endpoint(1), { timeoutMs: 30_000 });
      const load = new AppendWorkload([client]);
      load.start(WRITER_COUNT);
      const survivorId = await body(cluster, client, load, firstServer);
      await load.waitForWrites(100);
      await load.stop();
      // No write was rejected or ended with an unknown outcome.
      assert.deepEqual([load.rejected, load.unknown], [0, 0]);
      const verifier = await Client.connect(cluster.endpoint(survivorId), { timeoutMs: 30_000 });
      await load.verify(verifier);
      await verifier.close();
      await client.close();
    } finally {
      await cluster.stopAll();
    }
  });
}
