// Writes new keys in random order as fast as one node accepts them, while another client reads 100 keys per second.
import { MiB } from '../../ts/base/limits.js';
import { diskWrittenBytesOf, privateBytesOf, sampleDuring } from '../lib/usage.js';
import { keysOf, mean } from '../runner/samples.js';
import { type Context, CPU, defineScenario, type Figures, P99, RATE, type Sample } from '../runner/scenario.js';
import { Driver, measureCpu, outcomeOf } from '../systems/driver.js';
import { EraftCluster, LONG_TIMEOUT_MS } from '../systems/eraft-cluster.js';
import { dataSetOfSize } from '../systems/load.js';

const STAGES = 8;
const SAMPLE_INTERVAL_MS = 250;
const READ_KEYS = 1_000;
const READS = { operation: 'get', callers: 100, connections: 1, rate: 100 } as const;

const AMPLIFICATION = 'Write amplification';
const STALLED = 'Stalled, %';
const MEMORY = 'Memory, MiB';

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
    [STALLED]: 100 * mean(states.map(({ metric }) => metric('eraft_store_stalled'))),
    'Backlog, MiB': Math.max(...states.map(({ metric }) => metric('eraft_store_compaction_pending_bytes'))) / MiB,
    [AMPLIFICATION]: (diskWrittenBytesOf(pid) - writtenBefore) / (puts.operations * valueBytes),
    [MEMORY]: Math.max(...states.map(({ memory }) => memory)) / MiB,
  } as Figures;
}

/** The run has the mean rate of its stages, which all write the same amount, and otherwise their worst figures. */
function summarize(stages: readonly Figures[]): Figures {
  const valuesOf = (name: string): number[] => stages.map((stage) => stage[name] as number);
  const worst = Object.fromEntries(keysOf(stages).map((name) => [name, Math.max(...valuesOf(name))]));
  return { ...worst, [RATE]: 1 / mean(valuesOf(RATE).map((rate) => 1 / rate)) };
}

async function measure(_: null, context: Context<'size'>): Promise<Sample> {
  const { size } = context.options;
  const data = dataSetOfSize(size);
  const cluster = await EraftCluster.start(context, { nodes: 1 });
  const writer = await Driver.connect(context, cluster, data);
  const reader = await Driver.connect(context, cluster, { ...data, keys: READ_KEYS });
  await reader.fill(READ_KEYS);
  const details: Record<string, Figures> = {};
  const writeAll = async () => {
    for (let stage = 1; stage <= STAGES; stage++) {
      const label = `up to ${Math.round((stage * size) / STAGES / MiB)} MiB`;
      details[label] = await measureStage(cluster, writer, reader, Math.ceil(data.keys / STAGES), data.valueBytes);
      context.log(`${label}: ${Math.round(details[label][RATE] ?? 0)} puts per second`);
    }
    return { operations: data.keys, figures: summarize(Object.values(details)) };
  };
  // The total CPU time and write amplification include the compaction of the backlog.
  const { figures, ...sample } = await measureCpu(await cluster.roles(), writeAll, LONG_TIMEOUT_MS);
  const amplification = diskWrittenBytesOf(cluster.process(1).pid) / size;
  return { ...sample, figures: { ...figures, [AMPLIFICATION]: amplification }, details };
}

export default defineScenario({
  summary: 'gigabytes of incompressible values: throughput, stalls, compaction backlog and memory over time',
  rounds: 1,
  gates: [RATE, CPU, P99, STALLED, AMPLIFICATION, MEMORY],
  options: { size: { description: 'total size of the values', default: '6GiB', smoke: '16MiB' } },
  cases: { 'values of 4000 bytes': null },
  systems: { eraft: async () => measure },
});
