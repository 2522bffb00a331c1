// The expiry case of bench:services: many keys expire within one second, while another client writes.
import { setTimeout as delay } from 'node:timers/promises';
import { Recorder } from '../../ts/cli/bench/recorder.js';
import type { Client } from '../../ts/client/client.js';
import { BenchError } from '../lib/errors.js';
import { formatNumber } from '../lib/report.js';
import type { ShardedCluster } from '../shards/cluster.js';
import { steadyPlan } from '../shards/plans.js';
import { SteadyLoad } from '../soak/steady-load.js';
import { runClosedLoop, SCATTER_PRIME } from './closed-loop.js';

const PREFIX = 'expires/';
/** Puts per second of the other writer. */
const BACKGROUND_RATE = 2_000;
/** The expiry time is chosen before the keys are written, so it assumes that they are written at least this fast. */
const KEYS_PER_MS_MIN = 60;
const WARMUP_MS = 2_000;

/** Reports the time to delete the keys relative to the time to write them, and the growth of the other writer's p99. */
export async function expiry(
  { client }: ShardedCluster,
  { seconds, keys }: { readonly seconds: number; readonly keys: number },
): Promise<string[]> {
  const baselineAt = performance.now() + keys / KEYS_PER_MS_MIN + WARMUP_MS;
  const expiresAt = baselineAt + seconds * 1_000;
  const writeMs = await writeKeys(client, keys, expiresAt);
  const recorder = new Recorder();
  const load = new SteadyLoad(steadyPlan(BACKGROUND_RATE), [client], recorder);
  const p99MsUntil = async (end: Promise<void>): Promise<number> => {
    recorder.takeRecent();
    await end;
    return recorder.takeRecent().p99Us / 1_000;
  };
  try {
    // The watch starts before the baseline, so that both measurements include its cost.
    const deleted = waitForDeletions(client, keys);
    await Promise.race([deleted, delay(Math.max(WARMUP_MS, baselineAt - performance.now()))]);
    const before = await p99MsUntil(delay(expiresAt - performance.now()));
    const during = await p99MsUntil(deleted);
    const deleteMs = performance.now() - expiresAt;
    if (recorder.errors > 0) throw new BenchError(`${recorder.errors} background puts failed`);
    return [
      `${keys} keys expire, time until deleted / time to write them: ${formatRatio(deleteMs, writeMs)}`,
      `p99 of ${BACKGROUND_RATE} other puts/s, during expiry / before: ${formatRatio(during, before)}`,
    ];
  } finally {
    await load.stop();
  }
}

/** Writes keys that expire in the second after `expiresAt`. Returns the duration in milliseconds. */
async function writeKeys(client: Client, keys: number, expiresAt: number): Promise<number> {
  const started = performance.now();
  await runClosedLoop(
    (i) => i < keys,
    (i) => {
      const remainingMs = Math.ceil(expiresAt - performance.now());
      if (remainingMs < WARMUP_MS + 500) throw new BenchError('writing left no time for a baseline. Raise --seconds');
      return client.put(`${PREFIX}${i}`, 'value', { ttlMs: remainingMs + ((i * SCATTER_PRIME) % 1_000) });
    },
  );
  return performance.now() - started;
}

async function waitForDeletions(client: Client, keys: number): Promise<void> {
  let remaining = keys;
  for await (const { changes } of client.watch({ prefix: PREFIX }).batches()) {
    remaining -= changes.length;
    if (remaining <= 0) return;
  }
}

function formatRatio(ms: number, baseMs: number): string {
  return `${(ms / baseMs).toFixed(2)} (${formatNumber(ms)} ms / ${formatNumber(baseMs)} ms)`;
}
