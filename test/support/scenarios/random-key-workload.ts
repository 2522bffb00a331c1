// A workload in which all clients share the same keys, checked with the linearizability checker. Each client uses a
// `Clerk`, which retries an operation until it completes.
import assert from 'node:assert/strict';
import { checkHistory, explain, HistoryRecorder, type Input } from '../../simulation/linearizability/index.js';
import { RaftHarness } from '../simulated/raft-harness.js';
import { Clerk, type Operation } from './clerk.js';
import { runRound, type WorkloadClient, type WorkloadOptions } from './generic-workload.js';

/** The upper bound of the random pause between a client's operations. */
const THINK_TIME_MS = 50;

/** A client that sends appends, gets and occasional puts to random keys. */
class RandomKeyClient implements WorkloadClient {
  /** Set by `runRound` to end a round. */
  stopped = true;
  /** True while an operation is in flight or scheduled. */
  busy = false;
  #writeCount = 0;
  readonly #harness: RaftHarness;
  readonly #clientId: number;
  readonly #keyCount: number;
  readonly #history: HistoryRecorder;
  readonly #clerk: Clerk;

  constructor(harness: RaftHarness, clientId: number, keyCount: number, history: HistoryRecorder) {
    this.#harness = harness;
    this.#clientId = clientId;
    this.#keyCount = keyCount;
    this.#history = history;
    this.#clerk = new Clerk(harness);
  }

  start(): void {
    this.stopped = false;
    this.#nextOperation();
  }

  #nextOperation(): void {
    this.busy = !this.stopped;
    if (this.stopped) return;
    const operation = this.#randomOperation();
    const operationId = this.#history.call(this.#clientId, inputOf(operation), this.#harness.now);
    this.#clerk.submit(operation, (value) => {
      this.#history.returned(operationId, operation.op === 'get' ? { entries: [{ value }] } : {}, this.#harness.now);
      this.#harness.sim.time.at(this.#harness.now + this.#harness.randomInt(THINK_TIME_MS), () =>
        this.#nextOperation(),
      );
    });
  }

  #randomOperation(): Operation {
    const key = `${this.#harness.randomInt(this.#keyCount)}`;
    // A value that no other write uses, in the format of the MIT 6.824 labs.
    const value = `x ${this.#clientId} ${this.#writeCount} y`;
    if (this.#harness.randomBool(0.5)) return { op: 'append', key, value: this.#countWrite(value) };
    return this.#harness.randomBool(0.1) ? { op: 'put', key, value: this.#countWrite(value) } : { op: 'get', key };
  }

  /** Counts one more write, so that the next value differs, and returns `value` unchanged. */
  #countWrite(value: string): string {
    this.#writeCount++;
    return value;
  }
}

/** Converts an operation to the form that the history records. */
function inputOf(operation: Operation): Input {
  return operation.op === 'get' ? { op: 'get', keys: [operation.key] } : operation;
}

/**
 * Runs three rounds of operations on random keys under faults, and asserts that the recorded history is linearizable.
 */
export async function runRandomKeyWorkload(config: WorkloadOptions): Promise<void> {
  await using harness = await RaftHarness.open({
    seed: config.seed,
    replicas: config.replicas,
    options: config.options ?? {},
  });
  harness.unreliable = config.unreliable ?? false;
  const history = new HistoryRecorder();
  const setupClerk = new Clerk(harness);
  // Create one key per client. The history lists these puts under the first unused client id.
  for (let key = 0; key < config.clients; key++) {
    const operation = { op: 'put', key: `${key}`, value: '' } as const;
    const operationId = history.call(config.clients, operation, harness.now);
    setupClerk.call(operation);
    history.returned(operationId, {}, harness.now);
  }
  const clients = Array.from(
    { length: config.clients },
    (_, i) => new RandomKeyClient(harness, i, config.clients, history),
  );
  for (let round = 0; round < 3; round++) await runRound(harness, clients, config);
  const operations = history.operations();
  assert.ok(operations.length > 200, `only ${operations.length} operations completed`);
  const verdict = checkHistory(operations);
  assert.ok(verdict.ok, explain(verdict));
  harness.unreliable = false;
  // Every store must hold exactly the applied writes, including all acknowledged ones.
  harness.verify();
  config.verify?.(harness);
}
