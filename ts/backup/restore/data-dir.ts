// Creates the data directory for one node of a new cluster from a backup.
import { existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { EraftError, reworded } from '../../base/errors.js';
import { checkBuildNotTooOld, type FeatureLevel, toBuildInfo } from '../../base/feature-level.js';
import { formatBytes, formatCount } from '../../base/format.js';
import { BUILD } from '../../base/version.js';
import { backupTotals } from '../../cli/backup-summary.js';
import { loadSettings } from '../../cli/config/load.js';
import type { Peers } from '../../cli/config/option-types.js';
import { OPTIONS } from '../../cli/config/options.js';
import { EXIT, type ExitCode, UsageError } from '../../cli/exit.js';
import { type Io, resolveRealPath, write, writeResultLine } from '../../cli/io.js';
import { withStatusLine } from '../../cli/progress.js';
import type { TemporaryDirectory } from '../../cli/temporary-directory.js';
import { computeBootstrapId } from '../../kv/bootstrap-id.js';
import { decodeGroupConf, encodeGroupConf, type GroupConf, initialConf } from '../../proto/group-conf.js';
import { readLeaseCommand } from '../../proto/read-lease-setting.js';
import type { InspectedSnapshot } from '../../storage/offline-tools.js';
import {
  type Backup,
  describePoint,
  fetchBackup,
  type LocalChain,
  pointToJson,
  requireCurrentUsers,
  type SourceFlags,
} from './source.js';

export interface DataDirFlags extends Readonly<Record<string, unknown>>, SourceFlags {
  readonly json?: boolean;
  readonly config?: string;
  readonly keepRemainingTtls?: boolean;
}

/** The storage engine creates this file before a restore writes anything, and removes it at the end. */
const RESTORING_FILE = 'restoring';
const USED_OPTIONS = OPTIONS.filter(({ name }) => ['dir', 'id', 'peers', 'clusterName', 'join'].includes(name));

/** The node and the cluster for which the data directory is created. */
interface Destination {
  readonly dataDir: string;
  readonly id: number;
  readonly nodeIds: readonly number[];
  /** Must match the one that `eraft serve` computes. */
  readonly bootstrapId: string;
}

/**
 * Reads the destination from the same flags, environment variables and file that `eraft serve` uses.
 *
 * @throws UsageError
 */
function resolveDestination(flags: DataDirFlags, { environment }: Io): Destination {
  const settings = loadSettings({ flags, environment, file: flags.config ?? environment.ERAFT_CONFIG }, USED_OPTIONS);
  const settingValue = <T>(name: string): T => settings.get(name)?.value as T;
  if (settings.get('dir')?.source === 'default')
    throw new UsageError(
      'no data directory was specified',
      'restore creates a new data directory and does not use the default path',
      'specify --dir or --config, or --prefix to restore keys into a running cluster',
    );
  if (settingValue('join') !== undefined)
    throw new UsageError(
      `cannot restore a node that has the join option (${settings.get('join')?.source})`,
      'a joining node receives its data from the cluster',
      'restore and start the first node, then let this node join with an empty data directory',
    );
  const id = settingValue<number>('id');
  const peerIds = Object.keys(settingValue<Peers | undefined>('peers') ?? {}).map(Number);
  const nodeIds = peerIds.length === 0 ? [id] : peerIds;
  if (nodeIds.includes(id))
    return {
      dataDir: resolveRealPath(settingValue('dir')),
      id,
      nodeIds,
      bootstrapId: computeBootstrapId(settingValue('clusterName'), nodeIds),
    };
  throw new UsageError(
    `node ${id} is not among the peers ${nodeIds.join(', ')}`,
    '--peers must list every node, including this one',
    'correct --id or --peers',
  );
}

function confsOf(snapshots: readonly InspectedSnapshot[]): GroupConf[] {
  return snapshots.flatMap(({ conf }) => (conf ? [decodeGroupConf(Buffer.from(conf, 'hex'))] : []));
}

/**
 * Tells the user if the original cluster used read leases. That setting is not restored, because the new cluster's
 * machines may not meet the clock assumption of leases.
 */
async function reportReadLeases(snapshots: readonly InspectedSnapshot[], io: Io): Promise<void> {
  const ms = confsOf(snapshots).find(({ readLeaseMs }) => readLeaseMs)?.readLeaseMs;
  if (ms === undefined) return;
  const advice = `To use them, start the nodes with --read-lease-ms ${ms}, or run: ${readLeaseCommand(ms)}`;
  await write(io.stderr, `eraft: the original cluster used read leases, and that setting is not restored. ${advice}\n`);
}

/**
 * Chooses the feature level of the new cluster. The data may depend on the backup's level, so this is the lowest
 * supported level that is not below it.
 *
 * @throws EraftError ERAFT_VERSION if this version supports no such level.
 */
function chooseFeatureLevel(snapshots: readonly InspectedSnapshot[]): FeatureLevel {
  const levels = confsOf(snapshots).map(({ level }) => level);
  const required = levels.reduce((a, b) => (b.number > a.number ? b : a), BUILD.levels[0]);
  const level = BUILD.levels.find(({ number }) => number >= required.number);
  if (level !== undefined) return level;
  throw new EraftError(
    'ERAFT_VERSION',
    `the backup cannot be restored: ${checkBuildNotTooOld(required, toBuildInfo(BUILD))}`,
  );
}

/**
 * Rewrites a disk error from the storage engine, whose message assumes a running node. During a restore no node is
 * running, and the data directory may be partly written.
 */
function explainDiskError(cause: unknown, dir: string, dirSetting: string): unknown {
  if (!EraftError.is(cause) || (cause.code !== 'ERAFT_DISK_FULL' && cause.code !== 'ERAFT_IO')) return cause;
  const { summary, reason = summary, advice = 'check free space, permissions and the disk' } = cause.explanation;
  const impact = 'the backup is unchanged, but the data directory may contain a partial restore';
  return reworded(cause, {
    summary: `cannot restore into ${dir}`,
    reason,
    advice: `${advice}, or choose another ${dirSetting}. Then run eraft restore again`,
    ...(existsSync(join(dir, RESTORING_FILE)) && { impact }),
  });
}

/** @param options.isTemporary - The directory is only a source of keys, so the locks that clients held are dropped. */
export async function createDataDir(
  { full, increments, snapshots }: LocalChain,
  { dataDir: dir, id, nodeIds, bootstrapId }: Destination,
  options: {
    readonly keepRemainingTtls: boolean | undefined;
    readonly isTemporary: boolean;
    readonly limits?: { readonly segmentBytes: number };
  },
): Promise<void> {
  const { restoreDataDir } = await import('../../storage/offline-tools.js');
  const conf = encodeGroupConf(initialConf(nodeIds, chooseFeatureLevel(snapshots)));
  const chain = { increments, dropLocks: options.isTemporary };
  try {
    await restoreDataDir(
      full,
      conf,
      { ...options.limits, dir, nodeId: id, bootstrapId },
      options.keepRemainingTtls,
      chain,
    );
  } catch (error) {
    throw explainDiskError(error, dir, options.isTemporary ? 'TMPDIR' : '--dir');
  }
}

function formatResult({ point, snapshots }: Backup, { dataDir, id, nodeIds }: Destination): string {
  const { keys, revision } = backupTotals(snapshots);
  const totals = point.kind === 'file' ? `${formatCount(keys, 'key')}, revision ${revision}, from ` : '';
  const sameSource = point.kind === 'file' ? 'from the same file' : `with --at ${pointToJson(point).time}`;
  const hint = nodeIds.length === 1 ? '' : `. Restore the other nodes ${sameSource} before you start any of them`;
  return `restored ${totals}${describePoint(point)} into ${dataDir} for node ${id} of a new cluster${hint}`;
}

/** Estimates the size for the status line. Errors are ignored, because the storage engine is changing the files. */
function directoryBytes(dir: string): number {
  try {
    const names = readdirSync(dir, { recursive: true, encoding: 'utf8' });
    return names.reduce((sum, name) => sum + (statSync(join(dir, name), { throwIfNoEntry: false })?.size ?? 0), 0);
  } catch {
    return 0;
  }
}

export async function restoreIntoDataDir(
  source: string,
  flags: DataDirFlags,
  io: Io,
  temporary: TemporaryDirectory,
): Promise<ExitCode> {
  const destination = resolveDestination(flags, io);
  const backup = await fetchBackup(source, flags, io, temporary);
  requireCurrentUsers(backup.snapshots, flags);
  const options = { keepRemainingTtls: flags.keepRemainingTtls, isTemporary: false };
  const describe = () =>
    `restoring ${describePoint(backup.point)}: ${formatBytes(directoryBytes(destination.dataDir))} written`;
  await withStatusLine(io, describe, createDataDir(backup, destination, options));
  const result = { point: pointToJson(backup.point), dataDir: destination.dataDir, node: destination.id };
  await writeResultLine(io, flags, result, formatResult(backup, destination));
  await reportReadLeases(backup.snapshots, io);
  return EXIT.ok;
}
