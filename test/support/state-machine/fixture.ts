// Helpers for tests of `ReplicatedStateMachine`, which replicates an application's own state machine.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { MiB } from '../../../ts/base/limits.js';
import { ReplicatedStateMachine, type ReplicatedStateMachineOptions } from '../../../ts/index.js';
import { freePort } from '../ports.js';
import { ListStateMachine } from './state-machines.js';

/**
 * A replicated `ListStateMachine`. A command is appended to the list and returns its position, and a query returns the
 * list.
 */
export type ReplicatedList = ReplicatedStateMachine<number, unknown, string[]>;

/**
 * Quick elections and small WAL segments. `timeoutMs`, the timeout of each call, is long so that a busy machine does
 * not fail a test.
 */
export const FAST_OPTIONS = {
  electionTimeoutMs: 500,
  heartbeatIntervalMs: 50,
  timeoutMs: 60_000,
  tuning: { segmentBytes: 21 * MiB },
} as const;

export async function freeAddress(): Promise<string> {
  return `127.0.0.1:${await freePort()}`;
}

export async function threePeers(): Promise<Record<1 | 2 | 3, string>> {
  return { 1: await freeAddress(), 2: await freeAddress(), 3: await freeAddress() };
}

/** Owns the nodes and data directories of one test. Disposing of it closes the nodes and deletes the directories. */
export class Fixture implements AsyncDisposable {
  readonly #root = mkdtempSync(join(tmpdir(), 'eraft-engine-'));
  readonly #opened: ReplicatedList[] = [];

  dir(name: string | number): string {
    return join(this.#root, String(name));
  }

  /** Opens a node on the data directory called `name`. Using a name again reopens its data. */
  async open(
    name: string | number,
    options: Partial<ReplicatedStateMachineOptions<number, unknown, string[]>> = {},
  ): Promise<ReplicatedList> {
    const node = await ReplicatedStateMachine.open({
      dir: this.dir(name),
      stateMachine: new ListStateMachine(),
      ...FAST_OPTIONS,
      ...options,
    });
    this.#opened.push(node);
    return node;
  }

  /**
   * Opens a cluster of three nodes, with node 1 as the leader. `stateMachines` overrides the state machine by node id.
   */
  async openCluster(stateMachines: Readonly<Record<number, ListStateMachine>> = {}) {
    const peers = await threePeers();
    const open = (id: number) =>
      this.open(id, { id, peers, stateMachine: stateMachines[id] ?? new ListStateMachine() });
    const [one, two, three] = await Promise.all([open(1), open(2), open(3)]);
    await one.ready();
    await one.cluster.lead(1);
    return { one, two, three, peers };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#opened.map((node) => node.close({ timeoutMs: 1 })));
    rmSync(this.#root, { recursive: true, force: true });
  }
}
