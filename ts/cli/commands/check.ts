// `eraft check` compares the replicas of each shard, and `eraft shard rebuild` replaces the data of one that differs.
import { formatCount, formatIdList } from '../../base/format.js';
import type { ShardCheck } from '../../client/admin/cluster.js';
import type { CliCommand } from '../command.js';
import { EXIT, type ExitCode } from '../exit.js';
import { blankOutControls, type Io, writeResult } from '../io.js';
import { addClientFlags, type ClientFlags, withClient } from './client-options.js';
import { idArgument } from './number-options.js';

interface CheckFlags extends ClientFlags {
  readonly shard?: string;
  readonly from?: string;
}

/** Returns a headline for the shard and, unless it is consistent, a line for each replica and the next step. */
function formatCheck({ shard, outcome, index, diverged, replicas, problem }: ShardCheck): string[] {
  if (problem !== undefined) return [`shard ${shard}: NOT CHECKED: ${problem}`];
  if (outcome === 'consistent')
    return [`shard ${shard}: consistent (${formatCount(replicas.length, 'replica')} at index ${index})`];
  const [headline, ...advice] = {
    diverged: [
      `DIVERGED on ${formatIdList('node', diverged)}`,
      ...diverged.map((node) => `eraft shard rebuild ${shard} ${node}`),
    ],
    disputed: ['DISPUTED: the replicas differ, and no quorum agrees', 'eraft doctor'],
    incomplete: ['INCOMPLETE', 'repeat the check when all nodes are running and have caught up'],
  }[outcome];
  return [
    `shard ${shard}: ${headline} (index ${index})`,
    ...replicas.map((replica) => `  node ${replica.node}: ${replica.digest ?? `not compared: ${replica.problem}`}`),
    ...(outcome === 'disputed' && diverged.length > 0 ? [`  out of service: ${formatIdList('node', diverged)}`] : []),
    ...advice.map((step) => `  do: ${step}`),
  ];
}

async function print(flags: CheckFlags, io: Io, json: object, lines: readonly string[]): Promise<void> {
  const text = lines.map(blankOutControls).join('\n'); // Some of the text comes from servers.
  await writeResult(io, flags, json, `${text}\n`);
}

async function check(flags: CheckFlags, io: Io): Promise<ExitCode> {
  const shard = flags.shard === undefined ? undefined : idArgument('--shard', flags.shard);
  const shards = await withClient(flags, io, ({ cluster }) => cluster.check({ shard }));
  const failedCount = shards.filter(({ outcome }) => outcome !== 'consistent').length;
  const summary =
    failedCount === 0
      ? 'All replicas agree.'
      : `The check failed for ${failedCount} of ${formatCount(shards.length, 'shard')}.`;
  await print(flags, io, { shards }, [...shards.flatMap(formatCheck), summary]);
  return failedCount === 0 ? EXIT.ok : EXIT.failure;
}

async function rebuild(shardArgument: string, nodeArgument: string, flags: CheckFlags, io: Io): Promise<ExitCode> {
  const [shard, node] = [idArgument('<shard>', shardArgument), idArgument('<node>', nodeArgument)];
  const from = flags.from === undefined ? undefined : idArgument('--from', flags.from);
  const result = await withClient(flags, io, ({ cluster }) => cluster.rebuild(shard, node, { from }));
  const { archive, check: shardCheck } = result;
  const headline =
    archive === undefined
      ? `shard ${shard} had not diverged on node ${node}, and was left as it is`
      : `rebuilt shard ${shard} on node ${node}; its old data is in ${archive} in that node's data directory`;
  await print(flags, io, result, [headline, ...formatCheck(shardCheck)]);
  return shardCheck.outcome === 'consistent' ? EXIT.ok : EXIT.failure;
}

export function addCheckCommand(program: CliCommand): void {
  addClientFlags(program.command('check'))
    .description('compare the replicas of every shard; exits with 1 unless all agree')
    .option('--shard <id>', 'check only this shard')
    .option('--json', 'print JSON')
    .run(check);
}

export function addRebuildCommand(shardCommand: CliCommand): void {
  const description = "replace the data of a diverged replica with the leader's, and keep the old data in a file";
  addClientFlags(shardCommand.command('rebuild <shard> <node>').description(description))
    .option('--from <node>', 'trust this node, which must lead, although no other replica confirms its data')
    .option('--json', 'print JSON')
    .run(rebuild);
}
