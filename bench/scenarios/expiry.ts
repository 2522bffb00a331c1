// Many keys expire within one second, while another client puts 2,000 values per second.
import { setTimeout as delay } from 'node:timers/promises';
import type { Client } from '../../ts/client.js';
import { BenchError } from '../lib/errors.js';
import { type Context, defineScenario, keysOption, P99, type Sample } from '../runner/scenario.js';
import { startFilledCluster } from '../systems/driver.js';

const TIME = 'Deleting, s';
const P99_DURING = "Others' p99 during, ms";
const PREFIX = 'expires/';
const OTHER_PUTS = { operation: 'put', callers: 10_000, connections: 1, rate: 2_000 } as const;
/** The expiry time is chosen before the keys are written, so it assumes that they are written at least this fast. */
const KEYS_PER_MS_MIN = 25;

async function writeKeys(client: Client, keys: number, expiresMs: number): Promise<void> {
  let next = 0;
  const write = async (): Promise<void> => {
    for (let i = next++; i < keys; i = next++)
      await client.put(`${PREFIX}${i}`, 'value', {
        ttlMs: Math.max(1, Math.ceil(expiresMs - performance.now())) + (i % 1_000),
      });
  };
  await Promise.all(Array.from({ length: 1_000 }, write));
}

async function waitForDeletions(client: Client, keys: number): Promise<void> {
  let remaining = keys;
  for await (const { changes } of client.watch({ prefix: PREFIX }).batches()) {
    remaining -= changes.length;
    if (remaining <= 0) return;
  }
}

async function measure(_: null, context: Context<'keys'>): Promise<Sample> {
  const { keys } = context.options;
  const { cluster, driver } = await startFilledCluster(context, { keys: 10_000, valueBytes: 256 });
  await driver.warmUp(OTHER_PUTS, Math.ceil(context.warmup / 10));
  const client = await cluster.connect();
  const startedMs = performance.now();
  const expiresMs = startedMs + keys / KEYS_PER_MS_MIN + 1_000 * context.seconds + 3_000;
  await writeKeys(client, keys, expiresMs);
  const writeSeconds = (performance.now() - startedMs) / 1_000;
  // The watch starts before the first measurement, so that both include its cost.
  const deleted = waitForDeletions(client, keys);
  deleted.catch(() => undefined); // It is awaited below.
  const before = await driver.run(OTHER_PUTS, { seconds: context.seconds });
  if (performance.now() > expiresMs) throw new BenchError('writing the keys took too long. Use an idle machine');
  await delay(expiresMs - performance.now());
  const [, during] = await driver.runDuring(OTHER_PUTS, () => deleted);
  return {
    figures: {
      'Writing, s': writeSeconds,
      [TIME]: (performance.now() - expiresMs) / 1_000,
      "Others' p99 before, ms": before.figures[P99] as number,
      [P99_DURING]: during.figures[P99] as number,
    },
  };
}

export default defineScenario({
  summary: 'the duration of a mass expiry on three nodes, and its effect on other writers',
  rounds: 1,
  seconds: 5,
  gates: [TIME, P99_DURING],
  options: { keys: keysOption(1_000_000) },
  cases: { 'all within a second': null },
  systems: { eraft: async () => measure },
});
