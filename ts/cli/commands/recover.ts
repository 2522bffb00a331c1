// `eraft recover`: unsafe recovery. After a quorum is permanently lost, it creates a new cluster from the data of one
// surviving node.

import type { SurvivingShard } from '../../embed/surviving-shards.js';
import type { Survivor } from '../../embed/survivor.js';
import type { CliCommand } from '../command.js';
import { DIR_FLAGS } from '../config/options.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, prompt, resolveRealPath, write } from '../io.js';
import { formatStartKey } from '../shard-table.js';

interface RecoverFlags {
  readonly dir: string;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
  readonly force?: boolean;
  readonly json?: boolean;
}

const NAME_COLUMN_WIDTH = 14;

/** Describes the surviving node's data directory. Shards are listed if there are several. */
function formatSurvivor(dir: string, survivor: Survivor): string {
  const others = survivor.peers.map(
    ({ id, role, address }) => `${id} (${role}${address === undefined ? '' : `, ${address}`})`,
  );
  const rows = [
    ['directory', dir],
    ['cluster', survivor.clusterId ?? 'unknown'],
    ['node', `${survivor.id} (${survivor.role})`],
    ['other nodes', others.join(', ') || 'none'],
    ['last written', survivor.lastWritten?.toISOString() ?? 'unknown'],
    ['last term', survivor.lastTerm],
    ['last index', `${survivor.lastIndex}, known to be committed up to ${survivor.committedIndex}`],
    ...(survivor.shards.length < 2 ? [] : survivor.shards.map(shardRow)),
    ...survivor.problems.map((problem) => ['PROBLEM', problem]),
  ];
  return rows.map(([name, value]) => `${String(name).padEnd(NAME_COLUMN_WIDTH)}${value}\n`).join('');
}

function shardRow({ id, start, lastTerm, lastIndex }: SurvivingShard): [string, string] {
  return [`shard ${id}`, `from ${formatStartKey(start)}, last term ${lastTerm}, last index ${lastIndex}`];
}

const NODE_CHOICE_HELP = `
If several nodes survived, recover the one with the most shards, then the highest last term, then the highest last index.
Compare terms and indexes shard by shard. Only one node can be recovered, with the shards that it stores.
`;

const CONSEQUENCES_WARNING = `
This creates a new cluster from this data directory:
- Writes that this node had not received are lost, even if they were acknowledged.
- Writes that were never acknowledged may appear.
- The most recent cross-shard transactions may be only partly applied. In a backup, every transaction is complete.
- The other nodes of the old cluster cannot be part of the new one. Make sure that they are all stopped.
- Applications must create new clients.
`;

/** @throws UsageError if stdin is not a terminal. */
async function promptForConfirmation(io: Io): Promise<boolean> {
  if (io.stdin.isTTY !== true) {
    throw new UsageError(
      'recovery requires confirmation',
      'standard input is not a terminal, so eraft cannot prompt for it',
      'review the information above (--dry-run shows it without changing anything), then add --yes',
    );
  }
  return (await prompt(io, '\nType yes to continue: ')) === 'yes';
}

async function runRecovery(flags: RecoverFlags, io: Io): Promise<ExitCode> {
  const dir = resolveRealPath(flags.dir);
  const { recover } = await import('../../embed/recovery.js');
  let inspected: Survivor | undefined;
  const confirm = async (survivor: Survivor): Promise<boolean> => {
    inspected = survivor;
    const text = `${formatSurvivor(dir, survivor)}${NODE_CHOICE_HELP}${flags.dryRun === true ? '' : CONSEQUENCES_WARNING}`;
    if (flags.json !== true) await write(io.stdout, text);
    const proceed = flags.dryRun !== true && (flags.yes === true || (await promptForConfirmation(io)));
    if (proceed) await write(io.stderr, '\neraft: copying all data; the original data is not modified\n');
    return proceed;
  };
  // Where the original data was moved. Null after a dry run, or if the user declined.
  const oldDataDir = await recover({ dir, confirm, force: flags.force, dryRun: flags.dryRun });
  if (flags.json === true) await write(io.stdout, `${JSON.stringify({ ...inspected, oldDataDir }, null, 2)}\n`);
  else if (oldDataDir !== null) {
    const cleanupHint = `The old data is in ${oldDataDir}. Delete that directory once the new cluster is healthy.`;
    await write(
      io.stdout,
      `\n${dir} is now a new cluster of one node. Start it as before, then add other nodes with --join.\n${cleanupHint}\n`,
    );
  } else if (flags.dryRun !== true) await write(io.stderr, 'eraft: nothing was changed\n');
  return oldDataDir !== null || flags.dryRun === true ? EXIT.ok : EXIT.failure;
}

export function addRecoverCommand(program: CliCommand): void {
  program
    .command('recover')
    .description('create a new cluster from one node after a quorum is permanently lost (may lose data)')
    .requiredOption(`${DIR_FLAGS} <path>`, 'the data directory of a surviving node, which must be stopped')
    .option('--dry-run', 'show the state of the data directory without changing it')
    .option('-y, --yes', 'do not prompt for confirmation')
    .option('--force', 'recover despite the reported problems; any missing data is lost')
    .option('--json', 'print JSON')
    .addHelpText('after', '\nBefore you run this, read docs/how-to/operate/quorum-loss.md.')
    .run(runRecovery);
}
