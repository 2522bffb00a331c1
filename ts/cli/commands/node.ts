// `eraft node`: lists and changes the members of the cluster. Roles and leadership refer to the meta group.
import type { NodeInfo } from '../../client/admin/cluster.js';
import type { Client } from '../../client/client.js';
import { CLUSTER_CHANGE_TIMEOUT_MS, runClusterChange } from '../cluster-change.js';
import type { CliCommand } from '../command.js';
import { formatTable, write, writeResult } from '../io.js';
import { addClientCommand, type ChangeFlags, DEFAULT_TIMEOUT_MS, FORCE_FLAG } from './client-options.js';
import { idArgument, oddCountArgument } from './number-options.js';
import { safeToStop } from './safe-to-stop.js';

const REDUCE_VOTERS_ADVICE = 'remove the extra nodes one at a time with eraft node remove --force';

function evenVotersWarning(voters: number): string {
  const failures = voters / 2 - 1;
  const tolerance =
    failures === 0 ? 'tolerates no failure' : `tolerates no more failures (${failures}) than one with ${voters - 1}`;
  return `eraft: a cluster with ${voters} voters ${tolerance}; add a node${voters > 2 ? ' or remove one' : ''}\n`;
}

/** Formats the nodes, marking the leader with `*`. */
function nodeTable(nodes: readonly NodeInfo[]): string {
  const rows = [['id', 'role', 'connected', 'client address', 'peer address']];
  for (const { id, role, connected, address, peerAddress, leader, directoryId, decommission } of nodes) {
    const state = directoryId === null ? 'never started' : connected ? 'yes' : 'NO';
    const roleText = decommission === undefined ? role : `${role}, decommissioning`;
    rows.push([leader ? `${id} *` : String(id), roleText, state, address || '-', peerAddress || '-']);
  }
  return `${formatTable(rows).join('\n')}\n`;
}

/**
 * The implementation of a subcommand. Calling it validates the arguments, before any connection is made. In the
 * result, `execute` does the work, and `warning` returns extra text for stderr, given the resulting number of voters.
 */
type Subcommand = (...args: string[]) => {
  readonly execute: (client: Client, flags: ChangeFlags) => Promise<readonly NodeInfo[]>;
  readonly warning?: (voters: number) => string | undefined;
};

const list: Subcommand = () => ({ execute: (client) => client.cluster.nodes() });

const remove: Subcommand = (argument) => {
  const id = idArgument('<id>', argument);
  return { execute: (client, { force }) => client.cluster.remove(id, { force }) };
};

const replace: Subcommand = (argument, replacement) => {
  const [id, replacementId] = [idArgument('<id>', argument), idArgument('<by>', replacement)];
  return { execute: (client, { force }) => client.cluster.replace(id, replacementId, { force }) };
};

const cancelRemoval: Subcommand = (argument) => {
  const id = idArgument('<id>', argument);
  return { execute: (client) => client.cluster.cancelRemoval(id) };
};

const lead: Subcommand = (argument) => {
  const id = idArgument('<id>', argument);
  return { execute: (client) => client.cluster.lead(id) };
};

const setVoters: Subcommand = (argument = '') => {
  const count = oddCountArgument('<count>', argument);
  const warning = (voters: number): string | undefined =>
    voters > count ? `eraft: the cluster still has ${voters} voters: ${REDUCE_VOTERS_ADVICE}\n` : undefined;
  return { execute: (client) => client.cluster.setVoters(count), warning };
};

export function addNodeCommand(program: CliCommand): void {
  const nodeCommand = program
    .command('node')
    .description('list, replace or remove the nodes of the cluster (to add a node, start it with serve --join)');
  const addSubcommand = (usage: string, description: string, prepare: Subcommand, timeoutMs = DEFAULT_TIMEOUT_MS) =>
    addClientCommand(nodeCommand, usage, description, timeoutMs).runWithArgs(async (args, flags: ChangeFlags, io) => {
      const { execute, warning } = prepare(...args);
      const nodes = await runClusterChange(flags, io, (client) => execute(client, flags), timeoutMs);
      const voters = nodes.filter(({ role }) => role === 'voter').length;
      const warningText = warning?.(voters);
      if (warningText !== undefined) await write(io.stderr, warningText);
      if (voters % 2 === 0) await write(io.stderr, evenVotersWarning(voters));
      await writeResult(io, flags, nodes, nodeTable(nodes));
    });
  const removeHelp = 'move all shards off a node, then remove it; its id can never be used again';
  const replaceHelp = 'replace node <id> with the joined node <by>, once that node has caught up';
  const votersHelp = 'set the target number of voting nodes: 1, 3, 5, …';
  addSubcommand('list', 'list the nodes of the cluster', list);
  addSubcommand('remove <id>', removeHelp, remove, CLUSTER_CHANGE_TIMEOUT_MS).option(...FORCE_FLAG);
  addSubcommand('replace <id> <by>', replaceHelp, replace, CLUSTER_CHANGE_TIMEOUT_MS).option(...FORCE_FLAG);
  addSubcommand('cancel-removal <id>', 'keep a node whose removal or replacement is in progress', cancelRemoval);
  addSubcommand('lead <id>', 'transfer leadership to a node, which keeps it until it stops or is partitioned', lead);
  addSubcommand('voters <count>', votersHelp, setVoters, CLUSTER_CHANGE_TIMEOUT_MS);
  const safeToStopHelp = 'check that every shard keeps a working quorum without a node; exits with 1 if not';
  addClientCommand(nodeCommand, 'safe-to-stop <id>', safeToStopHelp).run(safeToStop);
}
