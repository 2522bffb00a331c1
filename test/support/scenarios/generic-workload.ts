// The `GenericTest` workload from the labs of MIT's distributed systems course 6.824: clients append to and read their
// own keys under configurable faults. Each client uses a `Clerk`, which retries an operation until it completes.
import assert from 'node:assert/strict';
import type { KvNodeOptions } from '../../../ts/kv/kv-node.js';
import { RaftHarness } from '../simulated/raft-harness.js';
import { Clerk, type Operation } from './clerk.js';

export interface WorkloadOptions {
  readonly seed: number;
  readonly clients: number;
  readonly replicas: number;
  /** If true, Raft messages are dropped, delayed and reordered. */
  readonly unreliable?: boolean;
  /** If true, all nodes crash at the end of each round. */
  readonly crash?: boolean;
  /** If true, the nodes are repeatedly partitioned into two random sets. */
  readonly partitions?: boolean;
  readonly options?: Partial<KvNodeOptions>;
  /** Additional assertions to run at the end. */
  readonly verify?: (harness: RaftHarness) => void;
}

const ROUNDS = 3;
const ROUND_MS = 3_000;
/** The upper bound of the random pause between a client's operations. */
const THINK_TIME_MS = 20;

/** A client that is the only writer of its key, so it knows the value that each read must return. */
class OwnKeyClient {
  readonly #clerk: Clerk;
  readonly #harness: RaftHarness;
  readonly #key: string;
  readonly #clientId: number;
  #appends = 0;
  /** The value of the key after all acknowledged appends. */
  expected = '';
  operations = 0;
  /** True while an operation is in flight or scheduled. */
  busy = false;
  stopped = true;

  constructor(harness: RaftHarness, clientId: number) {
    this.#harness = harness;
    this.#clientId = clientId;
    this.#key = `${clientId}`;
    this.#clerk = new Clerk(harness);
  }

  start(): void {
    this.stopped = false;
    this.#nextOperation();
  }

  #nextOperation(): void {
    this.busy = !this.stopped;
    if (this.stopped) return;
    // Half of the operations append a unique value, in the format of the labs. The others read.
    const appendValue = this.#harness.randomBool(0.5) ? `x ${this.#clientId} ${this.#appends} y` : null;
    const { expected } = this;
    const operation: Operation =
      appendValue === null ? { op: 'get', key: this.#key } : { op: 'append', key: this.#key, value: appendValue };
    this.#clerk.submit(operation, (value) => {
      if (appendValue === null) assert.equal(value, expected, `key ${this.#key}`);
      else {
        this.#appends++;
        this.expected += appendValue;
      }
      this.operations++;
      this.#harness.sim.time.at(this.#harness.now + this.#harness.randomInt(THINK_TIME_MS), () =>
        this.#nextOperation(),
      );
    });
  }

  verify(): void {
    assert.equal(this.#clerk.call({ op: 'get', key: this.#key }), this.expected);
  }
}

/**
 * Runs three rounds of operations under faults. Asserts that each append is applied once and in order, and that each
 * read returns the current value.
 */
export async function runOwnKeyWorkload(config: WorkloadOptions): Promise<void> {
  await using harness = await RaftHarness.open({
    seed: config.seed,
    replicas: config.replicas,
    options: config.options ?? {},
  });
  harness.unreliable = config.unreliable ?? false;
  const clients = Array.from({ length: config.clients }, (_, i) => new OwnKeyClient(harness, i));
  for (let round = 0; round < ROUNDS; round++) await runRound(harness, clients, config);
  harness.unreliable = false;
  for (const client of clients) client.verify();
  const operations = clients.reduce((sum, client) => sum + client.operations, 0);
  // Partitions change about as often as an election completes, so there is usually no leader and fewer operations
  // finish.
  const minOperations = (config.partitions === true ? 15 : 50) * ROUNDS;
  assert.ok(operations >= minOperations, `only ${operations} operations completed`);
  // Each node's store must hold exactly the writes that the cluster applied. Every acknowledged write must be among
  // them.
  harness.verify();
  config.verify?.(harness);
}

/** A client that runs in rounds. The caller sets `stopped` to end a round, and waits for `busy` to become false. */
export interface WorkloadClient {
  stopped: boolean;
  readonly busy: boolean;
  start(): void;
}

/** Runs one round of operations under faults. Afterwards all nodes are running and connected. */
export async function runRound(
  harness: RaftHarness,
  clients: readonly WorkloadClient[],
  config: Pick<WorkloadOptions, 'crash' | 'partitions'>,
): Promise<void> {
  for (const client of clients) client.start();
  if (config.partitions === true) harness.run(1_000);
  for (
    const end = harness.now + ROUND_MS;
    harness.now < end;
    harness.run(config.partitions === true ? 1_000 + harness.randomInt(200) : 1_000)
  ) {
    if (config.partitions === true) partitionRandomly(harness);
  }
  for (const client of clients) client.stopped = true;
  if (config.partitions === true) {
    harness.connect(...harness.ids);
    harness.run(1_000);
  }
  if (config.crash === true) {
    for (const id of harness.ids) await harness.crash(id);
    harness.run(1_000);
    await harness.restart(...harness.ids);
  }
  harness.runUntil(() => clients.every((client) => !client.busy), 'every client to finish its operation');
}

function partitionRandomly(harness: RaftHarness): void {
  const isOnFirstSide = harness.ids.map(() => harness.randomBool(0.5));
  harness.partition(
    harness.ids.filter((_, i) => isOnFirstSide[i]),
    harness.ids.filter((_, i) => !isOnFirstSide[i]),
  );
}
