// Eight clients put 2,000 values per second in total, while nodes are stopped or killed. Both systems have a heartbeat
// interval of 100 ms and an election timeout of one second by default.
import { setTimeout as delay } from 'node:timers/promises';
import { measure as generateLoad } from '../../ts/cli/bench/measure.js';
import { valueGenerator } from '../../ts/cli/bench/values.js';
import { type Build, importClient } from '../lib/builds.js';
import type { ManagedProcess } from '../lib/processes.js';
import { startWorker } from '../lib/worker.js';
import { sum } from '../runner/samples.js';
import { defineScenario, type Sample } from '../runner/scenario.js';
import { EraftCluster } from '../systems/eraft-cluster.js';
import { EtcdCluster, etcdProgram } from '../systems/etcd-cluster.js';
import { keyAt } from '../systems/load.js';

const GAP = 'Longest gap, ms';
const FAILED_WRITES = 'Failed writes';
const WRITER = { clients: 8, keys: 10_000, rate: 2_000, outstanding: 100_000 };
/** The cluster counts as recovered after a window of this length that has no gap as long as itself. */
const WINDOW_MS = 1_000;

/** Covers the time since the previous request. */
interface WriterStats {
  readonly errors: Record<string, number>;
  /** The longest time without a completed write, including a gap that has not ended yet. */
  readonly longestMs: number;
}

interface Cluster {
  leader(): Promise<number>;
  process(node: number): ManagedProcess;
}

/** Takes nodes down, and returns the one that is still down, if any. */
type Fault = (cluster: Cluster, restart: (node: number) => Promise<void>) => Promise<number | undefined>;

const takeLeaderDown =
  (method: 'stop' | 'kill'): Fault =>
  async (cluster) => {
    const leader = await cluster.leader();
    await cluster.process(leader)[method]();
    return leader;
  };

const restartEach: Fault = async (cluster, restart) => {
  for (const node of [1, 2, 3]) {
    await cluster.process(node).stop();
    await restart(node);
  }
  return undefined;
};

export async function startWriter(build: Build, endpoints: readonly string[]) {
  const { Client } = await importClient(build);
  const connect = () => Client.connect(endpoints, { timeoutMs: 30_000 });
  const clients = await Promise.all(Array.from({ length: WRITER.clients }, connect));
  const value = valueGenerator({ bytes: 256, compressibility: 0, seed: 1 });
  let [failed, longestMs, completedMs] = [0, 0, performance.now()];
  const updateGap = (): void => {
    longestMs = Math.max(longestMs, performance.now() - completedMs);
  };
  const send = async (_: string, caller: number): Promise<void> => {
    try {
      await clients[caller % clients.length]?.put(keyAt(Math.floor(Math.random() * WRITER.keys)), value());
      updateGap();
      completedMs = performance.now();
    } catch {
      failed += 1;
    }
  };
  void generateLoad(
    { callers: WRITER.outstanding, rate: WRITER.rate, seconds: Infinity },
    { chooseKind: () => 'put', send },
  );
  return {
    takeStats(): WriterStats {
      updateGap();
      const stats = { errors: { failed }, longestMs };
      [failed, longestMs] = [0, 0];
      return stats;
    },
  };
}

async function measure(
  fault: Fault,
  cluster: Cluster,
  restart: (node: number) => Promise<void>,
  takeStats: () => Promise<WriterStats>,
): Promise<Sample> {
  await delay(2 * WINDOW_MS); // the writer's warm-up
  await takeStats();
  const down = await fault(cluster, restart);
  const windows: WriterStats[] = [];
  do windows.push(await delay(WINDOW_MS).then(takeStats));
  while ((windows.at(-1)?.longestMs ?? 0) >= WINDOW_MS);
  if (down !== undefined) await restart(down);
  const failed = sum(windows.flatMap(({ errors }) => Object.values(errors)));
  return { figures: { [GAP]: Math.max(...windows.map(({ longestMs }) => longestMs)), [FAILED_WRITES]: failed } };
}

export default defineScenario({
  summary: 'the longest time without a completed write when nodes stop, beside etcd',
  rounds: 5,
  gates: [GAP, FAILED_WRITES],
  options: {},
  cases: {
    'leader stopped': takeLeaderDown('stop'),
    'leader killed': takeLeaderDown('kill'),
    'rolling restart': restartEach,
  },
  systems: {
    async eraft(context) {
      const cluster = await EraftCluster.start(context, { nodes: 3 });
      const restart = (node: number) => cluster.startNode(node).then(() => cluster.waitForCatchUp(node));
      return async (fault, { workspace, build }) => {
        const writer = await startWorker(workspace, import.meta.url, startWriter, build, cluster.endpoints);
        return measure(fault, cluster, restart, writer.takeStats);
      };
    },
  },
  competitors: {
    async etcd(context) {
      const [cluster, program] = [await EtcdCluster.start(context), await etcdProgram('writes', context)];
      const flags = Object.entries({ ...WRITER, endpoints: cluster.endpoints }).map(
        ([name, value]) => `--${name}=${value}`,
      );
      return (fault, { workspace }) => {
        const writer = workspace.start(program, flags);
        const takeStats = async (): Promise<WriterStats> => JSON.parse(await writer.request(''));
        return measure(fault, cluster, (member) => cluster.startMember(member), takeStats);
      };
    },
  },
});
