// `eraft node`: lists and changes the members of the cluster.
import type { Command } from 'commander';
import { UINT32_MAX } from '../../base/limits.js';
import type { NodeInfo } from '../../client/admin/cluster.js';
import type { Client } from '../../client/client.js';
import type { Action } from '../exit.js';
import { EXIT } from '../exit.js';
import { type Io, tableOf, write } from '../io.js';
import { PATIENCE_MS, patiently } from '../progress.js';
import { type ClientFlags, oddNumber, TIMEOUT_MS, wholeNumber, withClientFlags } from './shared.js';

interface NodeFlags extends ClientFlags {
  readonly json?: boolean;
}

const LESS = 'remove the extra nodes one at a time with eraft node remove';

function evenWarning(voters: number): string {
  const failures = voters / 2 - 1;
  const spare = failures === 0 ? 'tolerates no failure' : `tolerates no more failures (${failures}) than one with ${voters - 1}`;
  return `eraft: a cluster with ${voters} voters ${spare}; add a node${voters > 2 ? ' or remove one' : ''}\n`;
}

function nodeTable(nodes: readonly NodeInfo[]): string {
  const rows = [['id', 'role', 'connected', 'client address', 'peer address']];
  for (const { id, role, connected, address, peerAddress, leader, uid } of nodes) {
    const state = uid === null ? 'never started' : connected ? 'yes' : 'NO';
    rows.push([leader ? `${id} *` : String(id), role, state, address || '-', peerAddress || '-']);
  }
  return `${tableOf(rows).join('\n')}\n`;
}

export function addNode(program: Command, io: Io, run: (action: Action) => void): void {
  const node = program
    .command('node')
    .description('list, replace or remove the nodes of the cluster (to add a node, start it with serve --join)');
  /**
   * Validates the arguments of a subcommand before any connection is made. `execute` runs the subcommand, and `warning`
   * returns extra text for stderr, given the resulting number of voters.
   */
  type Reading = (...given: string[]) => {
    readonly ask: (client: Client) => Promise<readonly NodeInfo[]>;
    readonly remark?: (voters: number) => string;
  };
  const add = (usage: string, about: string, read: Reading, timeoutMs = TIMEOUT_MS): void => {
    const command = withClientFlags(node.command(usage).description(about), timeoutMs).option('--json', 'print JSON');
    command.action(() =>
      run(async () => {
        const flags = command.opts<NodeFlags>();
        const { ask, remark } = read(...command.args);
        const nodes = await patiently(flags, io, ask, timeoutMs);
        const voters = nodes.filter(({ role }) => role === 'voter').length;
        const remarks = [remark?.(voters), voters % 2 === 0 ? evenWarning(voters) : ''].join('');
        if (remarks !== '') await write(io.stderr, remarks);
        await write(io.stdout, flags.json === true ? `${JSON.stringify(nodes, null, 2)}\n` : nodeTable(nodes));
        return EXIT.ok;
      }),
    );
  };
  const idOf = (name: string, given = ''): number => wholeNumber(name, given, 1, UINT32_MAX);
  const list: Reading = () => ({ ask: (client) => client.cluster.nodes() });
  const remove: Reading = (given) => {
    const id = idOf('<id>', given);
    return { ask: (client) => client.cluster.remove(id) };
  };
  const replace: Reading = (given, heir) => {
    const [id, by] = [idOf('<id>', given), idOf('<by>', heir)];
    return { ask: (client) => client.cluster.replace(id, by) };
  };
  const lead: Reading = (given) => {
    const id = idOf('<id>', given);
    return { ask: (client) => client.cluster.lead(id) };
  };
  const setVoters: Reading = (given = '') => {
    const count = oddNumber('<count>', given);
    const remark = (voters: number): string => (voters > count ? `eraft: the cluster still has ${voters} voters: ${LESS}\n` : '');
    return { ask: (client) => client.cluster.setVoters(count), remark };
  };
  const ofRemove = 'move all shards off a node, then remove it; its id can never be used again';
  const ofReplace = 'replace node <id> with the joined node <by>, once that node has caught up';
  add('list', 'list the nodes of the cluster', list);
  add('remove <id>', ofRemove, remove, PATIENCE_MS);
  add('replace <id> <by>', ofReplace, replace, PATIENCE_MS);
  add('lead <id>', 'transfer leadership to a node, which keeps it until it stops or is partitioned', lead);
  add('voters <count>', 'set the target number of voting nodes: 1, 3, 5, …', setVoters, PATIENCE_MS);
}
