// Writes new keys in random order as fast as one node accepts them, while another client reads 100 keys per second.
import { MiB } from '../../ts/base/limits.js';
import { diskWrittenBytesOf, privateBytesOf, sampleDuring } from '../lib/usage.js';
import { mean } from '../runner/samples.js';
import { defineScenario, type Figures, P99, RATE } from '../runner/scenario.js';
import { Driver, measureCpu, outcomeOf } from '../systems/driver.js';
import { EraftCluster } from '../systems/eraft-cluster.js';
import { dataSetOfSize } from '../systems/load.js';

const STAGES = 8;
const SAMPLE_INTERVAL_MS = 250;
const READS = { operation: 'get', callers: 100, connections: 1, rate: 100 } as const;

/** How the figures of the whole run follow from those of its stages, which all write the same amount. */
const TOTALS: Record<string, (ofStages: number[]) => number> = {
  [RATE]: (rates) => 1 / mean(rates.map((rate) => 1 / rate)),
  'Write amplification': mean,
};

async function measureStage(cluster: EraftCluster, writer: Driver, reader: Driver, keys: number, valueBytes: number) {
  const { pid } = cluster.process(1);
  const writtenBefore = diskWrittenBytesOf(pid);
  const readState = async () => ({ metric: await cluster.metrics(1), memory: privateBytesOf(pid) });
  const write = () => sampleDuring(writer.worker.write(keys).then(outcomeOf), SAMPLE_INTERVAL_MS, readState);
  const [[puts, states], gets] = await reader.runDuring(READS, write);
  return {
    [RATE]: puts.figures[RATE],
    [P99]: puts.figures[P99],
    'Slowest, ms': puts.maxMs,
    'Get p99, ms': gets.figures[P99],
    'Stalled, %': 100 * mean(states.map(({ metric }) => metric('eraft_store_stalled'))),
    'Backlog, MiB': Math.max(...states.map(({ metric }) => metric('eraft_store_compaction_pending_bytes'))) / MiB,
    'Write amplification': (diskWrittenBytesOf(pid) - writtenBefore) / (puts.operations * valueBytes),
    'Memory, MiB': Math.max(...states.map(({ memory }) => memory)) / MiB,
  } as Figures;
}

/** Unless `TOTALS` has a rule for a figure, the run has that of its worst stage. */
function totalOf(stages: readonly Figures[]): Figures {
  const valuesOf = (name: string): number[] => stages.map((stage) => stage[name] as number);
  const names = Object.keys(stages[0] ?? {});
  return Object.fromEntries(names.map((name) => [name, TOTALS[name]?.(valuesOf(name)) ?? Math.max(...valuesOf(name))]));
}

export default defineScenario({
  summary: 'gigabytes of incompressible values: throughput, stalls, compaction backlog and memory over time',
  rounds: 1,
  options: { size: { description: 'total size of the values', default: '8GiB', smoke: '16MiB' } },
  cases: { 'values of 4000 bytes': null },
  systems: {
    eraft: async () => async (_, context) => {
      const data = dataSetOfSize(context.options.size);
      const cluster = await EraftCluster.start(context, { nodes: 1 });
      const readData = { ...data, keys: Math.min(1_000, data.keys) };
      const [writer, reader] = [
        await Driver.connect(context, cluster, data),
        await Driver.connect(context, cluster, readData),
      ];
      await reader.fill(readData.keys);
      const details: Record<string, Figures> = {};
      const writeAll = async () => {
        for (let stage = 1; stage <= STAGES; stage++) {
          const label = `up to ${Math.round((stage * context.options.size) / STAGES / MiB)} MiB`;
          details[label] = await measureStage(cluster, writer, reader, Math.ceil(data.keys / STAGES), data.valueBytes);
          context.log(`${label}: ${Math.round(details[label][RATE] ?? 0)} puts per second`);
        }
        return { operations: data.keys, figures: totalOf(Object.values(details)) };
      };
      // The CPU time includes the compaction of the backlog.
      return { ...(await measureCpu(await cluster.roles(), writeAll, 3_600_000)), details };
    },
  },
});
