import { type History, HistoryRecorder, type Input, type Output } from '../../simulation/linearizability/index.js';
import type { Store } from '../../simulation/workload.js';
import { KEYS, PATIENCE_MS, type ShardedStore } from '../../support/simulated/sharded-store.js';

type Single = Input & { readonly op: 'get' | 'put' | 'append' };

const OPTIONS = { timeoutMs: PATIENCE_MS };
const THINK_MS = 40;

/**
 * Runs clients that send appends, gets and occasional puts to random keys, and records their history for the
 * linearizability checker.
 */
export class RandomKeys {
  readonly #store: ShardedStore;
  readonly #history = new HistoryRecorder();
  readonly #callers: Promise<unknown>;
  #isStopped = false;

  constructor(store: ShardedStore, clients: readonly Store[]) {
    this.#store = store;
    this.#callers = Promise.all(clients.map((client, i) => this.#run(client, i)));
  }

  /** Stops the clients, waits for their pending operations, and returns the history. */
  async stop(): Promise<History> {
    this.#isStopped = true;
    await this.#store.wait(this.#callers, 'all clients to finish');
    return this.#history.operations();
  }

  async #run(client: Store, name: number): Promise<void> {
    const { time } = this.#store.sim;
    for (let n = 0; !this.#isStopped; n++) {
      const input = this.#draw(`x ${name} ${n} y`);
      const call = this.#history.call(name, input, time.now());
      this.#history.returned(call, await perform(client, input), time.now());
      await this.#store.later(this.#store.below(THINK_MS));
    }
  }

  #draw(value: string): Single {
    const key = KEYS[this.#store.below(KEYS.length)] ?? '';
    const dice = this.#store.below(20);
    return dice < 9 ? { op: 'get', keys: [key] } : { op: dice === 9 ? 'put' : 'append', key, value };
  }
}

async function perform(client: Store, input: Single): Promise<Output> {
  if (input.op === 'get') {
    const value = await client.get(input.keys[0] ?? '', OPTIONS);
    return { entries: [value === undefined ? null : { value }] };
  }
  await client[input.op](input.key, input.value, OPTIONS);
  return {};
}
