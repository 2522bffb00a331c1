// `eraft recover`: unsafe recovery. After a quorum is permanently lost, it creates a new cluster from the data of one
// surviving node.
import { createInterface } from 'node:readline';
import type { Command } from 'commander';
import type { SurvivingShard } from '../../embed/surviving-shards.js';
import type { Survivor } from '../../embed/survivor.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { followed, type Io, write } from '../io.js';
import { readableKey } from '../shard-table.js';

interface RecoverFlags {
  readonly dataDir: string;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
  readonly force?: boolean;
  readonly json?: boolean;
}

function survivorText(dir: string, it: Survivor): string {
  const others = it.others.map(({ id, role, address }) => `${id} (${role}${address === '' ? '' : `, ${address}`})`);
  const lines = [
    ['directory', dir],
    ['cluster', it.cluster || 'unknown'],
    ['node', `${it.id} (${it.role})`],
    ['other nodes', others.join(', ') || 'none'],
    ['last written', it.lastWritten?.toISOString() ?? 'unknown'],
    ['last term', it.lastTerm],
    ['last index', `${it.lastIndex}, known to be committed up to ${it.committedIndex}`],
    ...(it.shards.length < 2 ? [] : it.shards.map(shardLine)),
    ...it.problems.map((problem) => ['PROBLEM', problem]),
  ];
  return lines.map(([name, value]) => `${String(name).padEnd(14)}${value}\n`).join('');
}

function shardLine({ id, start, lastTerm, lastIndex }: SurvivingShard): [string, string] {
  return [`shard ${id}`, `from ${readableKey(start)}, last term ${lastTerm}, last index ${lastIndex}`];
}

const CHOICE = `
If several nodes survived, recover the one with the highest last term; if the terms are equal, the highest last index.
With several shards, compare them shard by shard: only one node can be recovered, with the shards that it stores.
`;

const CONSEQUENCES = `
This creates a new cluster from this data directory:
- Writes that this node had not received are lost, even if they were acknowledged.
- Writes that were never acknowledged may appear.
- The most recent cross-shard transactions may be only partly applied. In a backup, every transaction is complete.
- The other nodes of the old cluster cannot be part of the new one. Make sure that they are all stopped.
- Applications must create new clients.
`;

/** @throws UsageError if stdin is not a terminal. */
async function isConfirmed(io: Io): Promise<boolean> {
  const input = io.stdin as Io['stdin'] & { readonly isTTY?: boolean };
  if (input.isTTY !== true) {
    throw new UsageError(
      'recovery requires confirmation',
      'standard input is not a terminal, so eraft cannot prompt for it',
      'review the information above (--dry-run shows it without changing anything), then add --yes',
    );
  }
  await write(io.stderr, '\nType yes to continue: ');
  for await (const answer of createInterface({ input })) return answer.trim() === 'yes';
  return false;
}

async function recover(flags: RecoverFlags, io: Io): Promise<ExitCode> {
  const dir = followed(flags.dataDir);
  const { recover } = await import('../../embed/recovery.js');
  let found: Survivor | undefined;
  const confirm = async (survivor: Survivor): Promise<boolean> => {
    found = survivor;
    const text = `${survivorText(dir, survivor)}${CHOICE}${flags.dryRun === true ? '' : CONSEQUENCES}`;
    if (flags.json !== true) await write(io.stdout, text);
    const goesOn = flags.dryRun !== true && (flags.yes === true || (await isConfirmed(io)));
    if (goesOn) await write(io.stderr, '\neraft: copying all data; the original data is not modified\n');
    return goesOn;
  };
  const kept = await recover({ dir, confirm, force: flags.force, dryRun: flags.dryRun });
  if (flags.json === true) await write(io.stdout, `${JSON.stringify({ ...found, kept }, null, 2)}\n`);
  else if (kept !== null) {
    const next = `The old data is in ${kept}. Delete that directory once the new cluster is healthy.`;
    await write(
      io.stdout,
      `\n${dir} is now a new cluster of one node. Start it as before, then add other nodes with --join.\n${next}\n`,
    );
  } else if (flags.dryRun !== true) await write(io.stderr, 'eraft: nothing was changed\n');
  return kept !== null || flags.dryRun === true ? EXIT.ok : EXIT.failure;
}

export function addRecover(program: Command, io: Io, run: (action: Action) => void): void {
  program
    .command('recover')
    .description('create a new cluster from one node after a quorum is permanently lost (may lose data)')
    .requiredOption('--dir, --data-dir <path>', 'the data directory of a surviving node, which must be stopped')
    .option('--dry-run', 'show the state of the data directory without changing it')
    .option('-y, --yes', 'do not prompt for confirmation')
    .option('--force', 'recover despite the reported problems; any missing data is lost')
    .option('--json', 'print JSON')
    .addHelpText('after', '\nBefore you run this, read about recovering from the loss of a quorum in docs/operations.md.')
    .action((flags: RecoverFlags) => run(() => recover(flags, io)));
}
