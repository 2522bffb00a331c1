// `eraft shard`: shows and changes the placement of shards.
import type { Command } from 'commander';
import { UINT32_MAX } from '../../base/limits.js';
import type { Configuration, ShardInfo } from '../../client/admin/cluster.js';
import { configurationJson, doubtOfMove } from '../../client/admin/placement.js';
import type { Client } from '../../client/client.js';
import type { Action } from '../exit.js';
import { EXIT, UsageError } from '../exit.js';
import { type Io, write } from '../io.js';
import { PATIENCE_MS, patiently } from '../progress.js';
import { shardTable } from '../shard-table.js';
import { type ClientFlags, keyOf, TIMEOUT_MS, wholeNumber, withClientFlags } from './shared.js';

interface ShardFlags extends ClientFlags {
  readonly json?: boolean;
  readonly at?: string;
  readonly hexKey?: boolean;
  readonly force?: boolean;
}

const idOf = (name: string, given: string): number => wholeNumber(name, given, 1, UINT32_MAX);

/** Returns a warning if a placement override puts the shard on fewer than three nodes. */
function fragileWarning({ id, nodes, pinned }: ShardInfo): string[] {
  if (!pinned || nodes.length > 2) return [];
  return [
    `eraft: shard ${id} will be unavailable whenever node ${nodes.join(' or ')} is down: move it to three nodes, or run eraft shard release\n`,
  ];
}

async function demandCopies(client: Client, id: number, to: readonly number[]): Promise<void> {
  const doubt = doubtOfMove(await client.cluster.shards(), id, to);
  if (doubt === '') return;
  const why = 'the shard would be unavailable whenever one of its nodes is down';
  throw new UsageError(doubt, why, 'specify three nodes, or add --force to accept the risk');
}

export function configurationText(configuration: Configuration, isNow: boolean): string {
  const { number, shards } = configurationJson(configuration);
  const count = shards.length === 1 ? '1 shard' : `${shards.length} shards`;
  return `${[`configuration ${number}, ${count}`, ...shardTable(shards, isNow)].join('\n')}\n`;
}

export function addShard(program: Command, io: Io, run: (action: Action) => void): void {
  const shard = program
    .command('shard')
    .description('list and split shards, and control their placement');
  /** Validates the arguments of a subcommand before any connection is made, and returns the function that runs it. */
  type Reading = (flags: ShardFlags, given: readonly string[]) => (client: Client) => Promise<Configuration>;
  const add = (usage: string, about: string, read: Reading, timeoutMs = PATIENCE_MS): Command => {
    const command = withClientFlags(shard.command(usage).description(about), timeoutMs).option('--json', 'print JSON');
    return command.action(() =>
      run(async () => {
        const flags = command.opts<ShardFlags>();
        const found = await patiently(flags, io, read(flags, command.args), timeoutMs);
        const warnings = found.shards.flatMap(fragileWarning);
        if (warnings.length > 0) await write(io.stderr, warnings.join(''));
        const json = `${JSON.stringify(configurationJson(found), null, 2)}\n`;
        await write(io.stdout, flags.json === true ? json : configurationText(found, flags.at === undefined));
        return EXIT.ok;
      }),
    );
  };
  const list: Reading = ({ at }) => {
    const number = at === undefined ? undefined : wholeNumber('--at', at, 1);
    return (client) => client.cluster.shards({ at: number });
  };
  const split: Reading = ({ hexKey }, [given = '']) => {
    const key = keyOf(given, hexKey);
    return (client) => client.cluster.split(key);
  };
  const move: Reading = ({ force }, [given = '', ...nodes]) => {
    const id = idOf('<shard>', given);
    const to = [...new Set(nodes.map((node) => idOf('<nodes>', node)))];
    return async (client) => {
      if (force !== true) await demandCopies(client, id, to);
      return client.cluster.move(id, to);
    };
  };
  const lead: Reading = (_, [given = '', by = '']) => {
    const [id, node] = [idOf('<shard>', given), idOf('<node>', by)];
    return async ({ cluster }) => {
      await cluster.lead(node, { shard: id });
      return cluster.shards();
    };
  };
  const release: Reading = (_, [given = '']) => {
    const id = idOf('<shard>', given);
    return (client) => client.cluster.release(id);
  };
  add('list', 'list the nodes and the leader of each shard', list, TIMEOUT_MS).option(
    '--at <number>',
    'show the earlier shard configuration with this number',
  );
  add('split <key>', 'split a shard so that a new shard starts at this key', split).option(
    '--hex-key',
    'parse the key as hexadecimal',
  );
  add('move <shard> <nodes...>', 'move a shard to these nodes and pin it there', move).option(
    '--force',
    'allow fewer than three nodes',
  );
  add('lead <shard> <node>', 'make one of the nodes of a shard its preferred leader', lead, TIMEOUT_MS);
  add('release <shard>', 'return the nodes and the leader of a shard to automatic placement', release);
}
