// Measures the speed of `eraft import`, and the memory of `eraft import`, `eraft export` and `eraft restore`.
import { randomBytes } from 'node:crypto';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { keyAt } from '../../ts/cli/bench/keys.js';
import type { BenchContext } from '../lib/command.js';
import { cleanEnvironment, ERAFT_COMMAND } from '../lib/eraft-cluster.js';
import { runEraftLoad, type WarmupOptions, warmUpEraft } from '../lib/eraft-load.js';
import { formatNumber } from '../lib/report.js';
import { KEY_BYTES, type ShardedCluster, withCluster } from '../shards/cluster.js';
import type { GoalResult } from '../shards/goals.js';
import { MIB } from '../shards/plans.js';
import { BackupMonitor } from './backup-monitor.js';
import { goalResult } from './goals.js';
import { PUTS } from './overhead.js';

export interface BulkOptions extends WarmupOptions {
  readonly seconds: number;
  readonly importKeys: number;
  readonly smallMegabytes: number;
  readonly largeMegabytes: number;
}

const LARGE_VALUE_BYTES = 16 * 1024;
const REPORT_PEAK_RSS = new URL('./report-peak-rss.js', import.meta.url).href;

interface CommandCost {
  readonly seconds: number;
  readonly peakMib: number;
}

type BulkCosts = Readonly<Record<'import' | 'export' | 'restore', CommandCost>>;

/** The time of the import includes the start of its process. */
export function measureImport(
  { importKeys, seconds, warmupOps }: BulkOptions,
  context: BenchContext,
): Promise<GoalResult[]> {
  const { workspace } = context;
  return withCluster(context, 'import', async ({ cluster }) => {
    const file = join(workspace.dir, 'import.jsonl');
    const value = randomBytes(PUTS.valueBytes / 2).toString('hex');
    await writeFile(
      file,
      jsonLines(importKeys, () => value),
      { flush: true },
    );
    await warmUpEraft(workspace, cluster, PUTS, warmupOps);
    const { opsPerSecond } = await runEraftLoad(workspace, cluster, { ...PUTS, seconds });
    const cost = await runCommand(['import', file, '--endpoints', await cluster.leaderEndpoint()], context);
    const rate = importKeys / cost.seconds;
    return [
      goalResult('importRate', rate / opsPerSecond, `${formatNumber(rate)} vs ${formatNumber(opsPerSecond)} keys/s`),
    ];
  });
}

export async function measureMemory(
  { smallMegabytes, largeMegabytes }: BulkOptions,
  context: BenchContext,
): Promise<GoalResult[]> {
  const small = await measureSize(smallMegabytes, context);
  const large = await measureSize(largeMegabytes, context);
  return (['import', 'export', 'restore'] as const).map((command) => {
    const [a, b] = [large[command].peakMib, small[command].peakMib];
    const details = `${formatNumber(a)} MiB for ${largeMegabytes} MB vs ${formatNumber(b)} MiB for ${smallMegabytes} MB`;
    return goalResult(`${command}Memory`, a / b, details);
  });
}

/** Uses one node, because the number of replicas does not affect the memory of a command. */
async function measureSize(megabytes: number, context: BenchContext): Promise<BulkCosts> {
  const dir = join(context.workspace.dir, 'memory');
  const [file, target] = [join(dir, 'import.jsonl'), join(dir, 'backup')];
  context.logProgress(`memory: ${megabytes} MB`);
  await mkdir(dir);
  // Values that compress well save time. The backup is still too large for a command to hold it unnoticed.
  const nextValue = (): string =>
    randomBytes(LARGE_VALUE_BYTES / 16)
      .toString('hex')
      .repeat(8);
  await writeFile(file, jsonLines(Math.ceil((megabytes * 1e6) / LARGE_VALUE_BYTES), nextValue));
  const importAndExport = async ({ cluster, client }: ShardedCluster): Promise<Omit<BulkCosts, 'restore'>> => {
    const connection = ['--endpoints', cluster.endpoints.join(','), '--timeout', '120000'];
    const imported = await runCommand(['import', file, ...connection], context);
    await rm(file);
    const [exported] = await Promise.all([
      runCommand(['export', ...connection], context),
      BackupMonitor.enable(client, target),
    ]);
    return { import: imported, export: exported };
  };
  const costs = await withCluster(context, 'memory', importAndExport, { nodes: 1 });
  const restore = await runCommand(['restore', target, '--data-dir', join(dir, 'restored')], context);
  await rm(dir, { recursive: true });
  return { ...costs, restore };
}

/** Yields the input of an import in large pieces. The values must not need escaping. */
function* jsonLines(keys: number, nextValue: () => string): Generator<string> {
  let text = '';
  for (let i = 0; i < keys; i++) {
    text += `{"key":"${keyAt(i, KEY_BYTES)}","value":"${nextValue()}"}\n`;
    if (text.length < MIB) continue;
    yield text;
    text = '';
  }
  yield text;
}

/** Runs the CLI, and discards its standard output. */
async function runCommand(args: readonly string[], { workspace, logProgress }: BenchContext): Promise<CommandCost> {
  const [program, baseArgs] = ERAFT_COMMAND;
  const shellArgs = ['-c', 'exec "$@" >/dev/null', 'sh', program, '--import', REPORT_PEAK_RSS, ...baseArgs, ...args];
  const { stderr, startedMs, endedMs } = await workspace.run('sh', shellArgs, { env: cleanEnvironment() });
  const cost = {
    seconds: (endedMs - startedMs) / 1_000,
    peakMib: Number(/^VmHWM:\s+(\d+)/m.exec(stderr)?.[1]) / 1_024,
  };
  logProgress(`eraft ${args[0]}: ${formatNumber(cost.seconds)} s, ${formatNumber(cost.peakMib)} MiB`);
  return cost;
}
