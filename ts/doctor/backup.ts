// The doctor's report on continuous backup.
import { formatDuration } from '../base/format.js';
import type { BackupStatus } from '../proto/continuous-backup.js';
import type { Check, Finding } from './finding.js';

/** The newest restore point is stale after this time: twice the age that the schedule allows with many shards. */
const STALE_AFTER_MS = 120_000;

export const checkBackup: Check = function* ({ status: { backup }, reachableNodes }) {
  if (backup === undefined) return undefined;
  yield* progressFindings(backup);
  for (const { id, backupTargetProblem } of reachableNodes) {
    if (backupTargetProblem === undefined) continue;
    yield {
      code: 'backup-target-unusable',
      severity: 'warning',
      summary: `backups will stop if node ${id} becomes the leader`,
      explanation: `${backupTargetProblem}.`,
      remedy: 'Give every node access to the target: the same shared directory, or credentials for the bucket.',
    };
  }
  const gap = backup.gaps.at(-1);
  if (gap !== undefined) {
    yield {
      code: 'backup-gap',
      severity: 'note',
      summary: `there are no restore points from ${formatPeriod(gap)}`,
      explanation: 'no backup completed in that period, for example because the target or the cluster was unavailable.',
      remedy: 'Run `eraft backup status` to see which times can be restored.',
    };
  }
  return formatBackupAge(backup);
};

function* progressFindings({ problem, blockedShard, ageMs = 0 }: BackupStatus): Generator<Finding> {
  if (problem !== undefined) {
    yield {
      code: 'backup-failing',
      severity: 'warning',
      summary:
        blockedShard === undefined ? 'continuous backup is failing' : `shard ${blockedShard} prevents restore points`,
      explanation: `${problem}.`,
      remedy: 'Remove the cause, and backups resume by themselves. `eraft backup status` shows their progress.',
    };
  } else if (ageMs > STALE_AFTER_MS) {
    yield {
      code: 'backup-stale',
      severity: 'warning',
      summary: `the newest restore point is ${formatDuration(ageMs)} old`,
      explanation: 'an upload is still running. Later writes cannot be restored until it completes.',
      remedy: 'Check the bandwidth between the leader and the target.',
    };
  }
}

export function formatBackupAge({ ageMs }: BackupStatus): string {
  return ageMs === undefined ? 'no restore point known yet' : `newest restore point ${formatDuration(ageMs)} old`;
}

export function formatPeriod({ fromMs, toMs }: BackupStatus['ranges'][number]): string {
  return `${new Date(fromMs).toISOString()} to ${new Date(toMs).toISOString()}`;
}
