// Compares the same load on a cluster with many shards and on a cluster with one shard.
import type { BenchContext } from '../lib/command.js';
import { type EraftLoad, type LoadFigures, loadEraft } from '../lib/eraft-load.js';
import { BenchError } from '../lib/errors.js';
import { figure } from '../lib/report.js';
import { measureInTurns, type System } from '../lib/rounds.js';
import { type Row, rowOf } from './goals.js';
import { divide, KEY_BYTES, type ShardedStore, withStore } from './store.js';

export interface LoadOptions {
  readonly shards: number;
  readonly rate: number;
  readonly rounds: number;
  readonly seconds: number;
}

const KEYS = 10_000;

/** Measures puts in a closed loop, where each response triggers the next put, and then at a fixed rate. */
export function load(options: LoadOptions, context: BenchContext): Promise<Row[]> {
  return withStore(context, 'one', (one) =>
    withStore(context, 'many', async (many) => {
      await divide(many, options.shards, KEYS, context.note);
      const { rate, seconds } = options;
      const full = { connections: 8, inFlight: 64, seconds };
      const most = await compare(one, many, full, options, context);
      const steady = await compare(one, many, { ...full, rate }, options, context);
      const from = (a: number, b: number, unit: string): string => `${figure(a)} vs ${figure(b)} ${unit}`;
      const throughput = (name: 'loadSteady' | 'loadThroughput', of: typeof most): Row =>
        rowOf(
          name,
          of.many.opsPerSecond / of.one.opsPerSecond,
          from(of.many.opsPerSecond, of.one.opsPerSecond, 'puts/s'),
        );
      return [
        throughput('loadSteady', steady),
        rowOf('loadP99', steady.one.p99Ms / steady.many.p99Ms, from(steady.one.p99Ms, steady.many.p99Ms, 'ms')),
        throughput('loadThroughput', most),
      ];
    }),
  );
}

async function compare(
  one: ShardedStore,
  many: ShardedStore,
  part: Pick<EraftLoad, 'connections' | 'inFlight' | 'seconds' | 'rate'>,
  { rounds }: LoadOptions,
  { place, note }: BenchContext,
): Promise<{ readonly one: LoadFigures; readonly many: LoadFigures }> {
  const all = { workload: 'put', warmupSeconds: 1, keys: KEYS, keyBytes: KEY_BYTES, valueBytes: 256, ...part } as const;
  const system = (name: string, { cluster }: ShardedStore): System<LoadFigures> => {
    return { name, measure: () => loadEraft(place, cluster, all) };
  };
  const found = await measureInTurns([system('one', one), system('many', many)], rounds, (name, round, figures) =>
    note(`load, ${name}, round ${round}: ${figure(figures.opsPerSecond)}/s, p99 ${figure(figures.p99Ms)} ms`),
  );
  if (found.one === undefined || found.many === undefined) throw new BenchError('no measurements were taken');
  return { one: found.one.median, many: found.many.median };
}
