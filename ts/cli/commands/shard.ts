// `eraft shard`: shows and changes the placement of shards.
//
// The cluster places shards automatically, unless an operator has pinned one to specific nodes.
import type { ShardInfo, ShardLayout } from '../../client/admin/cluster.js';
import { layoutJson } from '../../client/admin/placement.js';
import type { Client } from '../../client/client.js';
import { CLUSTER_CHANGE_TIMEOUT_MS, runClusterChange } from '../cluster-change.js';
import type { CliCommand } from '../command.js';
import { write, writeResult } from '../io.js';
import { formatShardTable } from '../shard-table.js';
import { addRebuildCommand } from './check.js';
import { addClientCommand, type ClientFlags, DEFAULT_TIMEOUT_MS, FORCE_FLAG } from './client-options.js';
import { hexKeyOption, type KeyFlags, keyFromArgument, tupleKeyOption } from './key-options.js';
import { idArgument, integerArgument } from './number-options.js';

interface ShardFlags extends ClientFlags, KeyFlags {
  readonly at?: string;
  readonly force?: boolean;
}

/** Returns a warning if an operator has pinned the shard to fewer than three nodes. */
function underReplicationWarning({ id, nodes, pinned }: ShardInfo): string[] {
  if (!pinned || nodes.length > 2) return [];
  return [
    `eraft: shard ${id} will be unavailable whenever node ${nodes.join(' or ')} is down: move it to three nodes, or run eraft shard release ${id}\n`,
  ];
}

/** @param isCurrent - False for a past layout, which has no leader or size information. */
export function formatLayout(layout: ShardLayout, isCurrent: boolean): string {
  const { number, shards } = layoutJson(layout);
  const count = shards.length === 1 ? '1 shard' : `${shards.length} shards`;
  return `${[`layout ${number}, ${count}`, ...formatShardTable(shards, isCurrent)].join('\n')}\n`;
}

/**
 * The implementation of a subcommand. It validates the arguments before any connection is made, and returns the
 * function that does the work.
 */
type Subcommand = (flags: ShardFlags, args: readonly string[]) => (client: Client) => Promise<ShardLayout>;

const list: Subcommand = ({ at }) => {
  const layoutNumber = at === undefined ? undefined : integerArgument('--at', at, 1);
  return (client) => client.cluster.shards({ at: layoutNumber });
};

const split: Subcommand = ({ force, ...flags }, [argument = '']) => {
  const key = keyFromArgument(argument, flags);
  return (client) => client.cluster.split(key, { force });
};

const move: Subcommand = ({ force }, [argument = '', ...nodes]) => {
  const id = idArgument('<shard>', argument);
  const targetNodes = [...new Set(nodes.map((node) => idArgument('<nodes>', node)))];
  return (client) => client.cluster.move(id, targetNodes, { force });
};

const lead: Subcommand = (_, [argument = '', nodeArgument = '']) => {
  const [id, node] = [idArgument('<shard>', argument), idArgument('<node>', nodeArgument)];
  return async ({ cluster }) => {
    await cluster.lead(node, { shard: id });
    return cluster.shards();
  };
};

const release: Subcommand = ({ force }, [argument = '']) => {
  const id = idArgument('<shard>', argument);
  return (client) => client.cluster.release(id, { force });
};

export function addShardCommand(program: CliCommand): void {
  const shardCommand = program.command('shard').description('list and split shards, and control their placement');
  const addSubcommand = (usage: string, summary: string, prepare: Subcommand, timeoutMs = CLUSTER_CHANGE_TIMEOUT_MS) =>
    addClientCommand(shardCommand, usage, summary, timeoutMs).runWithArgs(async (args, flags: ShardFlags, io) => {
      const layout = await runClusterChange(flags, io, prepare(flags, args), timeoutMs);
      const warnings = layout.shards.flatMap(underReplicationWarning);
      if (warnings.length > 0) await write(io.stderr, warnings.join(''));
      const text = formatLayout(layout, /* isCurrent */ flags.at === undefined);
      await writeResult(io, flags, layoutJson(layout), text);
    });
  addSubcommand('list', 'list the nodes and the leader of each shard', list, DEFAULT_TIMEOUT_MS).option(
    '--at <number>',
    'show the earlier shard layout with this number',
  );
  addSubcommand('split <key>', 'split a shard so that a new shard starts at this key', split)
    .addOption(hexKeyOption('the key'))
    .addOption(tupleKeyOption())
    .option(...FORCE_FLAG);
  addSubcommand('move <shard> <nodes...>', 'move a shard to these nodes and pin it there', move).option(...FORCE_FLAG);
  addSubcommand(
    'lead <shard> <node>',
    'make one of the nodes of a shard its preferred leader',
    lead,
    DEFAULT_TIMEOUT_MS,
  );
  addSubcommand('release <shard>', 'return the nodes and the leader of a shard to automatic placement', release).option(
    ...FORCE_FLAG,
  );
  addRebuildCommand(shardCommand);
}
