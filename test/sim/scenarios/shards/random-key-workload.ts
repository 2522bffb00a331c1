import { type History, HistoryRecorder, type Input, type Output } from '../../../simulation/linearizability/index.js';
import type { Store } from '../../../simulation/workload.js';
import { DIGIT_KEYS, LONG_TIMEOUT_MS, type ShardedHarness } from '../../../support/simulated/sharded-harness.js';

type SingleKeyInput = Input & { readonly op: 'get' | 'put' | 'append' };

const OPTIONS = { timeoutMs: LONG_TIMEOUT_MS };
/** The longest pause between two operations of one client. */
const THINK_TIME_MS = 40;

/**
 * Runs clients that send appends, gets and occasional puts to random keys, and records their history for the
 * linearizability checker.
 */
export class RandomKeyWorkload {
  readonly #harness: ShardedHarness;
  readonly #history = new HistoryRecorder();
  readonly #clientLoops: Promise<unknown>;
  #isStopped = false;

  constructor(harness: ShardedHarness, clients: readonly Store[]) {
    this.#harness = harness;
    this.#clientLoops = Promise.all(clients.map((client, i) => this.#run(client, i)));
  }

  /** Stops the clients, waits for their pending operations, and returns the history. */
  async stop(): Promise<History> {
    this.#isStopped = true;
    await this.#harness.runUntilDone(this.#clientLoops, 'all clients to finish');
    return this.#history.operations();
  }

  async #run(client: Store, clientId: number): Promise<void> {
    const { time } = this.#harness.sim;
    for (let n = 0; !this.#isStopped; n++) {
      // The value is unique. `x` and `y` delimit it among the other values that are appended to a key.
      const input = this.#randomInput(`x ${clientId} ${n} y`);
      const operationId = this.#history.call(clientId, input, time.now());
      this.#history.returned(operationId, await perform(client, input), time.now());
      await this.#harness.sleep(this.#harness.randomInt(THINK_TIME_MS));
    }
  }

  #randomInput(value: string): SingleKeyInput {
    const key = DIGIT_KEYS[this.#harness.randomInt(DIGIT_KEYS.length)] ?? '';
    // 45% gets, 5% puts and 50% appends.
    const roll = this.#harness.randomInt(20);
    return roll < 9 ? { op: 'get', keys: [key] } : { op: roll === 9 ? 'put' : 'append', key, value };
  }
}

async function perform(client: Store, input: SingleKeyInput): Promise<Output> {
  if (input.op === 'get') {
    const value = await client.get(input.keys[0] ?? '', OPTIONS);
    return { entries: [value === undefined ? null : { value }] };
  }
  await client[input.op](input.key, input.value, OPTIONS);
  return {};
}
