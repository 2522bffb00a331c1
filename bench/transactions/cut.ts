// Measures how long writes pause while a scan takes a cross-shard snapshot.
import { setTimeout as delay } from 'node:timers/promises';
import type { BenchContext, CommonOptions } from '../lib/command.js';
import { BenchError } from '../lib/errors.js';
import { figure } from '../lib/report.js';
import { measureInTurns } from '../lib/rounds.js';
import { goal, type Row } from '../shards/goals.js';
import { steadyPlan } from '../shards/plans.js';
import { divide, type ShardedStore } from '../shards/store.js';
import { SteadyLoad } from '../soak/steady-load.js';

export interface CutOptions extends CommonOptions {
  readonly shards: number;
  readonly rate: number;
}

const WARM_UP_MS = 3_000;
/** The wait after each scan, so that the puts that it delayed can complete. */
const AFTER_MS = 250;
const CUTS_A_SECOND = 3;

/** Reports the latency of the slowest put as the pause. Interleaved scans without a snapshot provide the baseline. */
export async function cut(store: ShardedStore, options: CutOptions, { note }: BenchContext): Promise<Row> {
  const { shards, rate, rounds, seconds } = options;
  const plan = steadyPlan(rate);
  await divide(store, shards, plan.keys, note);
  let longestMs = 0;
  let failure: unknown;
  const load = new SteadyLoad(plan, [store.client], {
    recordSuccess: (_, ns) => {
      longestMs = Math.max(longestMs, ns / 1e6);
    },
    recordError: (error) => {
      failure ??= error;
    },
  });
  const scan = async (snapshot: boolean): Promise<{ longestMs: number; scanMs: number }> => {
    longestMs = 0;
    const started = performance.now();
    for await (const _ of store.client.scan({ snapshot, pageBytes: 1_024 })) break;
    const scanMs = performance.now() - started;
    await delay(AFTER_MS);
    return { longestMs, scanMs };
  };
  try {
    await delay(WARM_UP_MS);
    await scan(true);
    const systems = [
      { name: 'plain', measure: () => scan(false) },
      { name: 'cuts', measure: () => scan(true) },
    ];
    const { plain, cuts } = await measureInTurns(systems, rounds * seconds * CUTS_A_SECOND);
    if (failure !== undefined) throw new BenchError(`a put failed: ${failure}`);
    if (plain === undefined || cuts === undefined) throw new BenchError('no measurements were taken');
    const worst = (of: typeof cuts): number => Math.max(...of.rounds.map((each) => each.longestMs));
    const from = [
      `worst of ${cuts.rounds.length} snapshots, median ${figure(cuts.median.longestMs)} ms`,
      `without a snapshot: worst ${figure(worst(plain))} ms, median ${figure(plain.median.longestMs)} ms`,
      `first page after ${figure(cuts.median.scanMs)} ms`,
    ].join('; ');
    return {
      ...goal('cut', `${shards} shards, ${rate} puts/s: slowest put`, ' ms', 100, 20),
      value: worst(cuts),
      from,
    };
  } finally {
    await load.stop();
  }
}
