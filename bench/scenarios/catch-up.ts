// A follower of three nodes returns after it has missed some overwrites, or is replaced by an empty node. Meanwhile,
// another client puts 1,000 small values per second.
import { MiB } from '../../ts/base/limits.js';
import { type Context, defineScenario, P99, type Sample } from '../runner/scenario.js';
import { Driver, startFilledCluster } from '../systems/driver.js';
import { type EraftCluster, LONG_TIMEOUT_MS } from '../systems/eraft-cluster.js';
import { dataSetOfSize } from '../systems/load.js';

const TIME = 'Time, s';
const SENT = 'Sent, MiB';
const P99_DURING = "Others' p99 during, ms";
const OTHER_PUTS = { operation: 'put', callers: 10_000, connections: 8, rate: 1_000 } as const;

type Case = { readonly kind: 'return'; readonly missedShare: number } | { readonly kind: 'replacement' };

/** Resolves when the new node is a voter, and therefore has all data. */
async function replace(cluster: EraftCluster, node: number): Promise<void> {
  const client = await cluster.connect();
  const newest = Math.max(...(await client.cluster.nodes()).map(({ id }) => id));
  await client.cluster.replace(node, newest, { timeoutMs: LONG_TIMEOUT_MS });
}

async function measure(cluster: EraftCluster, node: number, { kind }: Case, context: Context): Promise<Sample> {
  const other = await Driver.connect(context, cluster, { keys: 1_000, valueBytes: 256 });
  await other.warmUp(OTHER_PUTS, Math.ceil(context.warmup / 10));
  const before = await other.run(OTHER_PUTS, { seconds: context.seconds });
  const leader = await cluster.leader();
  const term = (await cluster.metrics(leader))('eraft_term');
  const [seconds, during] = await other.runDuring(OTHER_PUTS, async () => {
    const startedMs = performance.now();
    await cluster.startNode(node, { isReplacement: kind === 'replacement' });
    await (kind === 'replacement' ? replace(cluster, node) : cluster.waitForCatchUp(node));
    return (performance.now() - startedMs) / 1_000;
  });
  const metric = await cluster.metrics(node); // Its counters started with its process.
  return {
    figures: {
      [TIME]: seconds,
      [SENT]: metric('eraft_peer_received_bytes_total') / MiB,
      Snapshots: metric('eraft_snapshots_installed_total'),
      "Others' p99 before, ms": before.figures[P99] as number,
      [P99_DURING]: during.figures[P99] as number,
      Elections: (await cluster.metrics(leader))('eraft_term') - term,
    },
  };
}

export default defineScenario({
  summary: "bytes sent, time and others' p99 after a node was away, and when one is replaced",
  rounds: 1,
  seconds: 5,
  gates: [TIME, SENT, P99_DURING],
  options: { size: { description: 'total size of the values', default: '3GiB', smoke: '8MiB' } },
  cases: {
    'missed 5 % of the data': { kind: 'return', missedShare: 0.05 },
    'missed 25 % of the data': { kind: 'return', missedShare: 0.25 },
    replaced: { kind: 'replacement' }, // last, because the new node has another id
  } as Record<string, Case>,
  systems: {
    async eraft(context) {
      const data = dataSetOfSize(context.options.size);
      const { cluster, driver } = await startFilledCluster(context, data);
      return async (testCase, ofCase) => {
        const follower = (await cluster.leader()) === 3 ? 2 : 3;
        await cluster.process(follower).kill();
        if (testCase.kind === 'return') await driver.fill(Math.ceil(testCase.missedShare * data.keys));
        return measure(cluster, follower, testCase, ofCase);
      };
    },
  },
});
