// A child process of bench:shared, which opens the same data directory as the other workers. For each input line, a
// `WorkerCommand`, it prints one line with the `WorkerStats` since the previous command.
import { randomBytes } from 'node:crypto';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { Store } from '../../ts/index.js';

export interface WorkerCommand {
  /** The number of puts to keep in flight from now on, in addition to the latency probe. */
  readonly inFlight: number;
}

export interface WorkerStats {
  /** True if this process runs the node, which the other processes call over IPC. */
  readonly isOwner: boolean;
  readonly puts: number;
  /** The longest duration of a probe, which is a concurrent put and get. */
  readonly worstMs: number;
}

const KEYS = 1_000_000;
const VALUE_BYTES = 100;
const PROBE_PAUSE_MS = 5;
const RANDOM_BYTES = randomBytes(KEYS + VALUE_BYTES);

const [dir = '', storage = '{}'] = process.argv.slice(2);
const store = await Store.open({ dir, shared: true, storage: JSON.parse(storage), timeoutMs: 30_000 });
let [targetWriters, writers, puts, worstMs] = [0, 0, 0, 0];

async function runWriter(): Promise<void> {
  for (writers++; writers <= targetWriters; puts++) {
    const n = Math.floor(Math.random() * KEYS);
    await store.put(`key/${n}`, RANDOM_BYTES.subarray(n, n + VALUE_BYTES));
  }
  writers--;
}

async function probe(): Promise<void> {
  const startedAt = performance.now();
  await Promise.all([store.put('probe', ''), store.get('probe')]);
  worstMs = Math.max(worstMs, performance.now() - startedAt);
}

async function keepProbing(): Promise<void> {
  for (;;) await probe().then(() => delay(PROBE_PAUSE_MS));
}

void keepProbing();
for await (const line of createInterface({ input: process.stdin })) {
  targetWriters = (JSON.parse(line) as WorkerCommand).inFlight;
  await probe(); // Completes after any pending probe, so that the statistics include that one too.
  process.stdout.write(`${JSON.stringify({ isOwner: store.ownsDirectory, puts, worstMs } satisfies WorkerStats)}\n`);
  [puts, worstMs] = [0, 0];
  while (writers < targetWriters) void runWriter();
}
process.exit();
