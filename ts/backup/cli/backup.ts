// `eraft backup` downloads a copy of all data, which consists of one snapshot for each Raft group.
import { EraftError } from '../../base/errors.js';
import { formatCount } from '../../base/format.js';
import { backupTotals, warnOfUnconfirmedUsers } from '../../cli/backup-summary.js';
import type { CliCommand } from '../../cli/command.js';
import { addClientFlags, type ChangeFlags, withClient } from '../../cli/commands/client-options.js';
import { type Io, write } from '../../cli/io.js';
import { commitPartialFile, discardPartialFile } from '../../cli/partial-file.js';
import type { Client } from '../../client/client.js';
import type { InspectedSnapshot } from '../../storage/offline-tools.js';
import { addBackupCatalogCommands } from './backup-catalog.js';
import { addContinuousBackupCommands } from './continuous-backup.js';
import { type BackupOutput, resolveBackupOutput } from './output.js';

/** The maximum number of download attempts when the transfer is interrupted. */
const ATTEMPTS_MAX = 5;

async function backup(destination: string, flags: ChangeFlags, io: Io): Promise<void> {
  const output = resolveBackupOutput(destination, flags.force === true, io);
  if (output.kind === 'stream') {
    await withClient(flags, io, (client) => output.write(client.backup()));
    await write(
      io.stderr,
      `eraft: backup written to ${output.name} but not verified; run eraft inspect on the saved file to verify it\n`,
    );
    return;
  }
  try {
    await withClient(flags, io, (client) => download(client, output, io));
    const { inspectBackup } = await import('../../storage/offline-tools.js');
    const { snapshots, defect } = await inspectBackup(output.partialPath);
    if (defect !== undefined)
      throw new EraftError('ERAFT_DATA_DAMAGED', `the backup received from the node is incomplete: ${defect}`);
    commitPartialFile(output);
    await write(io.stdout, `${output.path}: ${formatBackupSummary(snapshots)}; verified\n`);
    await warnOfUnconfirmedUsers(snapshots, io);
  } catch (error) {
    discardPartialFile(output);
    throw error;
  }
}

function formatBackupSummary(snapshots: readonly InspectedSnapshot[]): string {
  const { count, keys, bytes, revision } = backupTotals(snapshots);
  const extent = snapshots.length === 1 ? `index ${snapshots[0]?.index}` : formatCount(count, 'shard');
  return `${extent}, revision ${revision}, ${formatCount(keys, 'key')}, ${bytes} bytes`;
}

/** Downloads the backup from any node. If the transfer is interrupted, it starts over, possibly from another node. */
async function download(client: Client, output: BackupOutput, io: Io): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    let receivedData = false;
    const bytes = async function* (): AsyncGenerator<Uint8Array> {
      for await (const chunk of client.backup()) {
        receivedData = true;
        yield chunk;
      }
    };
    try {
      await output.write(bytes());
      return;
    } catch (error) {
      if (!EraftError.is(error) || !error.retryable || attempt === ATTEMPTS_MAX) throw error;
      // If no data arrived, the client has already waited for its full timeout, so do not retry. The exception is
      // ERAFT_SNAPSHOT_LOST: the node discarded the snapshot, and a new attempt creates another one.
      if (!receivedData && error.code !== 'ERAFT_SNAPSHOT_LOST') throw error;
      await write(io.stderr, `eraft: the backup was interrupted and is restarting: ${error.message}\n`);
    }
  }
}

export function addBackupCommands(program: CliCommand): void {
  const command = addClientFlags(program.command('backup'))
    .argument('<file>', "the output file, or '-' for standard output")
    .description('save a copy of all data of a running cluster to a file')
    .option('-f, --force', 'overwrite the file if it exists')
    .addHelpText(
      'after',
      '\n--timeout-ms limits each wait for data from the cluster, not the duration of the whole backup.',
    )
    .run(backup);
  addContinuousBackupCommands(command);
  addBackupCatalogCommands(command);
}
