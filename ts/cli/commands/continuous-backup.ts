// `eraft backup enable`, `disable` and `status`.
import { resolve } from 'node:path';
import { parseBackupLocation } from '../../backup/location.js';
import { formatDuration } from '../../base/format.js';
import { formatBackupAge, formatPeriod } from '../../doctor/backup.js';
import { BACKUP_PERIOD_MS_MIN, type BackupStatus } from '../../proto/continuous-backup.js';
import type { CliCommand } from '../command.js';
import { parseDuration } from '../duration.js';
import { EXIT, type ExitCode } from '../exit.js';
import { type Io, write, writeResult } from '../io.js';
import { addClientCommand, addClientFlags, type ClientFlags, withClient } from './client-options.js';

interface EnableFlags extends ClientFlags {
  readonly fullEvery?: string;
  readonly retention?: string;
}

const OFF = 'continuous backup is off\n';
const SHARED_DIRECTORY_NOTE =
  'eraft: the leader writes the backups, so every node must see the same directory at this path. eraft doctor reports nodes that do not\n';

function parsePeriod(name: string, text: string | undefined): number | undefined {
  const advice = 'use a duration such as 12h or 30d';
  return text === undefined ? undefined : parseDuration(name, text, advice, BACKUP_PERIOD_MS_MIN);
}

async function enable(location: string, flags: EnableFlags, io: Io): Promise<void> {
  const isDirectory = parseBackupLocation(location).kind === 'directory';
  const target = isDirectory ? resolve(location) : location;
  const fullEveryMs = parsePeriod('--full-every', flags.fullEvery);
  const retentionMs = parsePeriod('--retention', flags.retention);
  await withClient(flags, io, ({ cluster }) => cluster.setBackup({ target, fullEveryMs, retentionMs }));
  await write(io.stdout, `continuous backup to ${target} is on\n`);
  if (isDirectory) await write(io.stderr, SHARED_DIRECTORY_NOTE);
}

async function disable(flags: ClientFlags, io: Io): Promise<void> {
  await withClient(flags, io, ({ cluster }) => cluster.setBackup(null));
  await write(io.stdout, OFF);
}

async function status(flags: ClientFlags, io: Io): Promise<ExitCode> {
  const backup = await withClient(flags, io, ({ cluster }) => cluster.backupStatus());
  await writeResult(io, flags, backup, backup === null ? OFF : formatStatus(backup));
  return backup?.problem === undefined ? EXIT.ok : EXIT.failure;
}

/** Returns the summary that `eraft status` also shows. */
export function backupLines(backup: BackupStatus | undefined): string[] {
  if (backup === undefined) return [];
  const summary = `continuous backup to ${backup.target}: ${formatBackupAge(backup)}`;
  return backup.problem === undefined ? [summary] : [summary, `backup is failing: ${backup.problem}`];
}

function formatStatus(backup: BackupStatus): string {
  const lines = [
    ...backupLines(backup),
    `full backup every ${formatDuration(backup.fullEveryMs)}, retention ${formatDuration(backup.retentionMs)}`,
    ...backup.ranges.map((range) => `recoverable: ${formatPeriod(range)}`),
    ...backup.gaps.map((gap) => `gap: ${formatPeriod(gap)}`),
  ];
  return `${lines.join('\n')}\n`;
}

export function addContinuousBackupCommands(backup: CliCommand): void {
  // In `eraft backup --endpoints X disable`, the option goes to `backup`. Ignoring it would change another cluster.
  backup.hook('preSubcommand', (_, subcommand) => {
    for (const [name, value] of Object.entries(backup.opts()))
      if (backup.getOptionValueSource(name) === 'cli') subcommand.setOptionValueWithSource(name, value, 'cli');
  });
  addClientFlags(backup.command('enable').description('turn continuous backup on, or change its setting'))
    .argument('<location>', 'a directory that all nodes share, or s3://bucket/prefix?endpoint=URL&region=NAME')
    .option('--full-every <duration>', 'the longest time between full backups (default: unchanged, or 1d)')
    .option('--retention <duration>', 'how long restore points are kept (default: unchanged, or 7d)')
    .run(enable);
  addClientFlags(backup.command('disable'))
    .description('turn continuous backup off, and keep the existing backups')
    .run(disable);
  addClientCommand(backup, 'status', 'show the state of continuous backup; exit with 1 if it is failing').run(status);
}
