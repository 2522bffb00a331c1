// A child process that uses the shared directory. For each input line, a `WorkerCommand`, it prints one line with the
// `WorkerStats` since the previous command.
import { randomBytes } from 'node:crypto';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { Store } from '../../ts/index.js';

export interface Order {
  /** The number of puts to keep in flight from now on, in addition to the latency probe. */
  readonly inFlight: number;
}

export interface Tally {
  readonly holds: boolean;
  readonly puts: number;
  /** The longest duration of a probe, which is a concurrent put and get. */
  readonly worstMs: number;
}

const KEYS = 1_000_000;
const VALUE_BYTES = 100;
const PROBE_PAUSE_MS = 5;
const NOISE = randomBytes(KEYS + VALUE_BYTES);

const [dir = '', storage = '{}'] = process.argv.slice(2);
const store = await Store.open({ dir, shared: true, storage: JSON.parse(storage), timeoutMs: 30_000 });
let [wanted, writers, puts, worstMs] = [0, 0, 0, 0];

async function write(): Promise<void> {
  for (writers++; writers <= wanted; puts++) {
    const n = Math.floor(Math.random() * KEYS);
    await store.put(`key/${n}`, NOISE.subarray(n, n + VALUE_BYTES));
  }
  writers--;
}

async function probe(): Promise<void> {
  const began = performance.now();
  await Promise.all([store.put('probe', ''), store.get('probe')]);
  worstMs = Math.max(worstMs, performance.now() - began);
}

async function keepProbing(): Promise<void> {
  for (;;) await probe().then(() => delay(PROBE_PAUSE_MS));
}

void keepProbing();
for await (const line of createInterface({ input: process.stdin })) {
  wanted = (JSON.parse(line) as Order).inFlight;
  await probe(); // Completes after any pending probe, so that the statistics include that one too.
  process.stdout.write(`${JSON.stringify({ holds: store.ownsDirectory, puts, worstMs } satisfies Tally)}\n`);
  [puts, worstMs] = [0, 0];
  while (writers < wanted) void write();
}
process.exit();
