import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { MiB } from '../../ts/base/limits.js';
import { ReplicatedStateMachine, type ReplicatedStateMachineOptions } from '../../ts/index.js';
import { freePort } from '../support/ports.js';
import { List } from './machines.js';

export type ListReplica = ReplicatedStateMachine<number, unknown, string[]>;

export const QUICK = {
  electionTimeoutMs: 500,
  heartbeatIntervalMs: 50,
  timeoutMs: 60_000,
  storage: { segmentBytes: 9 * MiB },
} as const;

export async function address(): Promise<string> {
  return `127.0.0.1:${await freePort()}`;
}

export async function threePeers(): Promise<Record<1 | 2 | 3, string>> {
  return { 1: await address(), 2: await address(), 3: await address() };
}

/** Owns the data directories and the replicas of one test, and removes them when it is disposed. */
export class Place implements AsyncDisposable {
  readonly #root = mkdtempSync(join(tmpdir(), 'eraft-engine-'));
  readonly #opened: ListReplica[] = [];

  dir(name: string | number): string {
    return join(this.#root, String(name));
  }

  async open(name: string | number, o: Partial<ReplicatedStateMachineOptions<number, unknown, string[]>> = {}): Promise<ListReplica> {
    const replica = await ReplicatedStateMachine.open({ dir: this.dir(name), stateMachine: new List(), ...QUICK, ...o });
    this.#opened.push(replica);
    return replica;
  }

  /** Opens a cluster of three nodes, with node 1 as the leader. */
  async trio(machines: Readonly<Record<number, List>> = {}) {
    const peers = await threePeers();
    const open = (id: number) => this.open(id, { id, peers, stateMachine: machines[id] ?? new List() });
    const [one, two, three] = await Promise.all([open(1), open(2), open(3)]);
    await one.ready();
    await one.cluster.lead(1);
    return { one, two, three, peers };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#opened.map((replica) => replica.close({ timeoutMs: 1 })));
    rmSync(this.#root, { recursive: true, force: true });
  }
}
