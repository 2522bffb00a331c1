// `eraft recover`: unsafe recovery. After a quorum is permanently lost, it creates a new cluster from the data of the
// surviving nodes.

import type { RecoveryPlan, RecoveryRange, RecoverySource } from '../../embed/recovery-plan.js';
import type { CliCommand } from '../command.js';
import { DIR_FLAGS } from '../config/options.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, prompt, resolveRealPath, write } from '../io.js';
import { formatStartKey } from '../shard-table.js';

interface RecoverFlags {
  readonly dir: string;
  readonly from?: readonly string[];
  readonly dryRun?: boolean;
  readonly yes?: boolean;
  readonly force?: boolean;
  readonly json?: boolean;
}

const NAME_COLUMN_WIDTH = 15;

function formatPlan({ clusterId, directories, skipped, peers, meta, ranges, missing, problems }: RecoveryPlan): string {
  const others = peers
    .filter(({ id }) => !directories.some((directory) => directory.id === id))
    .map(({ id, role, address }) => `${id} (${role}${address === undefined ? '' : `, ${address}`})`);
  const rows = [
    ['cluster', clusterId ?? 'unknown'],
    ...directories.map(({ dir, id, role, lastWritten }, i) => [
      i === 0 ? 'directory' : 'from',
      `${dir}, node ${id} (${role}), last written ${lastWritten?.toISOString() ?? 'unknown'}`,
    ]),
    ...directories.flatMap(({ dir, logDamage }) =>
      logDamage === null ? [] : [['DAMAGED log', `${dir}: ${logDamage}`]],
    ),
    ...skipped.map(({ dir, reason }) => ['SKIPPED', `${dir}: ${reason}`]),
    ['other nodes', others.join(', ') || 'none'],
    ['users', formatSource(meta)],
    ...ranges.map((range) => [
      range.isOutdated ? 'OUTDATED keys' : 'keys',
      `${formatKeys(range)}: ${formatSource(range)}`,
    ]),
    ...missing.map((range) => ['MISSING keys', formatKeys(range)]),
    ...problems.map((problem) => ['PROBLEM', problem]),
  ];
  return rows.map(([name = '', value]) => `${name.padEnd(NAME_COLUMN_WIDTH)}${value}\n`).join('');
}

function formatKeys({ start, end }: RecoveryRange): string {
  return `${formatStartKey(start)} to ${end === null ? '(last)' : formatStartKey(end)}`;
}

function formatSource({ dir, shard, lastTerm, lastIndex }: RecoverySource): string {
  return `shard ${shard} in ${dir}, last term ${lastTerm}, last index ${lastIndex}`;
}

const CONSEQUENCES_WARNING = `
This creates a new cluster from the replicas above:
- Writes that these replicas had not received are lost, even if they were acknowledged.
- Writes that were never acknowledged may appear.
- The most recent cross-shard transactions may be only partly applied. In a backup, every transaction is complete.
- The other nodes of the old cluster cannot be part of the new one. Make sure that none can start again.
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
  let inspected: RecoveryPlan | undefined;
  const confirm = async (plan: RecoveryPlan): Promise<boolean> => {
    inspected = plan;
    const text = `${formatPlan(plan)}${flags.dryRun === true ? '' : CONSEQUENCES_WARNING}`;
    if (flags.json !== true) await write(io.stdout, text);
    const proceed = flags.dryRun !== true && (flags.yes === true || (await promptForConfirmation(io)));
    if (proceed) await write(io.stderr, '\neraft: copying all data; the original data is not modified\n');
    return proceed;
  };
  // Where the original data was moved. Null after a dry run, or if the user declined.
  const oldDataDir = await recover({ dir, from: flags.from, confirm, force: flags.force, dryRun: flags.dryRun });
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

/** A repeated option normally replaces its earlier value, which here would leave out a survivor's data. */
function parseDir(path: string, previous: string | undefined): string {
  if (previous === undefined) return path;
  throw new UsageError('--dir is given twice', 'only one directory receives the result', 'name the others with --from');
}

export function addRecoverCommand(program: CliCommand): void {
  program
    .command('recover')
    .description('create a new cluster from the surviving nodes after a quorum is permanently lost (may lose data)')
    .requiredOption(
      `${DIR_FLAGS} <path>`,
      'the data directory of a stopped surviving node, which receives the result',
      parseDir,
    )
    .option('--from <paths...>', 'the data directories of the other stopped surviving nodes, which are only read')
    .option('--dry-run', 'show the source of each key range without changing anything')
    .option('-y, --yes', 'do not prompt for confirmation')
    .option('--force', 'recover despite the reported problems; any missing data is lost')
    .option('--json', 'print JSON')
    .addHelpText('after', '\nBefore you run this, read docs/how-to/operate/quorum-loss.md.')
    .run(runRecovery);
}
