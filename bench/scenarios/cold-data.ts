// 256 callers use random keys of a data set that is far larger than the node's cache. Beside them, another client reads
// one cached key. The node restarts for each case.
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { ROOT } from '../lib/builds.js';
import { limitProcesses } from '../lib/cgroup.js';
import { diskReadBytesOf } from '../lib/usage.js';
import { type Context, DEFAULT_GATES, defineScenario, type Figures, P99, type Sample } from '../runner/scenario.js';
import { Driver, measureCpu, startFilledCluster } from '../systems/driver.js';
import type { EraftCluster } from '../systems/eraft-cluster.js';
import { dataSetOfSize, type Load } from '../systems/load.js';

type ColdContext = Context<'size' | 'memory' | 'readMicros'>;

/** Reports the node's disk reads since the counter was created, per operation. */
type ReadCounter = (operations: number) => Figures;

/** Starts the stopped node under some condition. The result creates a counter that suits this condition. */
type StartNode = (cluster: EraftCluster, context: ColdContext) => Promise<() => ReadCounter>;

const CACHED_P99 = 'Cached get p99, ms';
const CACHED_GETS = { operation: 'get', callers: 64, connections: 1, rate: 20, keys: 1 } as const;

function countDiskBytes(pid: number): ReadCounter {
  const before = diskReadBytesOf(pid);
  return (operations) => ({ 'Read from disk, KiB': (diskReadBytesOf(pid) - before) / 1024 / operations });
}

const tableFilesOf = (cluster: EraftCluster): string[] =>
  (readdirSync(cluster.dataDir(1), { recursive: true }) as string[])
    .filter((path) => path.endsWith('.sst'))
    .map((path) => join(cluster.dataDir(1), path));

/** An earlier case may have evicted the files. */
const loadIntoPageCache = (cluster: EraftCluster, { workspace }: ColdContext) =>
  workspace.run('sh', ['-c', 'cat "$@" </dev/null >/dev/null', 'sh', ...tableFilesOf(cluster)]);

const CONDITIONS: Record<string, StartNode> = {
  async 'page cache'(cluster, context) {
    await loadIntoPageCache(cluster, context);
    await cluster.startNode(1);
    return () => countDiskBytes(cluster.process(1).pid);
  },
  async 'memory limit'(cluster, { workspace, options }) {
    // Pages that are already cached would serve reads without counting towards the limit.
    for (const file of tableFilesOf(cluster)) await workspace.run('dd', [`if=${file}`, 'iflag=nocache', 'count=0']);
    const limit = { controller: 'memory', bytes: options.memory } as const;
    await cluster.startNode(1, { onSpawn: (pid) => limitProcesses(workspace, [pid], limit) });
    return () => countDiskBytes(cluster.process(1).pid);
  },
  async 'slow disk'(cluster, context) {
    const { workspace, options } = context;
    const [library, counters] = [join(workspace.dir, 'slow-reads.so'), join(workspace.dir, 'counters')];
    await workspace.run('cc', ['-O2', '-shared', '-fPIC', '-o', library, join(ROOT, 'bench/systems/slow-reads.c')]);
    writeFileSync(counters, new BigUint64Array(2));
    await loadIntoPageCache(cluster, context);
    const env = { LD_PRELOAD: library, SLOW_READS_COUNTERS: counters, SLOW_READS_MICROS: String(options.readMicros) };
    await cluster.startNode(1, { env });
    const counterAt = (index: number): number => Number(readFileSync(counters).readBigUInt64LE(8 * index));
    const [totalReads, totalMicros] = [() => counterAt(0), () => counterAt(1)];
    return () => {
      const [reads, micros, startedMs] = [totalReads(), totalMicros(), performance.now()];
      return (operations) => ({
        'Disk reads': (totalReads() - reads) / operations,
        'Reads in flight': (totalMicros() - micros) / 1_000 / (performance.now() - startedMs),
      });
    };
  },
};

const LOADS: Record<string, Load> = {
  'get, 32 clients': { operation: 'get', callers: 256, connections: 32 },
  'get, 1 client': { operation: 'get', callers: 256, connections: 1 },
  'conditional put': { operation: 'conditional put', callers: 256, connections: 32 },
};

async function measure(cluster: EraftCluster, startNode: StartNode, load: Load, context: ColdContext): Promise<Sample> {
  await cluster.process(1).stop();
  const createCounter = await startNode(cluster, context);
  const data = dataSetOfSize(context.options.size);
  const [driver, other] = [await Driver.connect(context, cluster, data), await Driver.connect(context, cluster, data)];
  await driver.run(load, { seconds: context.seconds / 2 }); // fills the caches
  const run = async () => {
    const readCounts = createCounter();
    const { operations, figures } = await driver.run(load, { seconds: context.seconds });
    return { operations, figures: { ...figures, ...readCounts(operations) } };
  };
  return measureCpu(await cluster.roles(), async () => {
    const [{ operations, figures }, cached] = await other.runDuring(CACHED_GETS, run);
    return { operations, figures: { ...figures, [CACHED_P99]: cached.figures[P99] as number } };
  });
}

export default defineScenario({
  summary: 'gets and conditional puts on data larger than memory, under a memory limit and on a slow disk',
  rounds: 1,
  seconds: 8,
  gates: [...DEFAULT_GATES, CACHED_P99],
  options: {
    size: { description: 'total size of the values', default: '4GiB', smoke: '16MiB' },
    memory: { description: 'memory limit of the node, including the page cache', default: '768MiB', smoke: '768MiB' },
    readMicros: { description: 'latency that the slow disk adds to each read', default: '500', smoke: '100' },
  },
  cases: Object.fromEntries(
    Object.entries(LOADS).flatMap(([loadName, load]) =>
      Object.entries(CONDITIONS).map(([condition, startNode]) => [`${loadName}, ${condition}`, { startNode, load }]),
    ),
  ),
  systems: {
    async eraft(context) {
      const { cluster } = await startFilledCluster(context, dataSetOfSize(context.options.size), { nodes: 1 });
      return ({ startNode, load }, ofCase) => measure(cluster, startNode, load, ofCase);
    },
  },
});
