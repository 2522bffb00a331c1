// Restores a prefix into a running cluster. The whole backup is first restored into a temporary store, so a damaged
// file is detected before the first write to the cluster.
import { join } from 'node:path';
import type { Bytes } from '../../base/bytes.js';
import { formatCount } from '../../base/format.js';
import { MEMORY_BYTES_MIN } from '../../base/memory-budget.js';
import type { Client } from '../../client/client.js';
import type { KeyValue } from '../../client/key-value.js';
import { KeyValueClient } from '../../client/key-value-client.js';
import { computeBootstrapId } from '../../kv/bootstrap-id.js';
import { type ClientFlags, withClient } from '../commands/client-options.js';
import {
  explainForbiddenRange,
  type KeyPrefixFlags,
  keyFromArgument,
  rejectUnsetBound,
} from '../commands/key-options.js';
import { EXIT, type ExitCode, UsageError } from '../exit.js';
import { type Io, write, writeResultLine } from '../io.js';
import { withStatusLine } from '../progress.js';
import type { TemporaryDirectory } from '../temporary-directory.js';
import { createDataDir } from './data-dir.js';
import { RangeRestore, type RangeRestoreOptions, type RestoreCounts } from './range-restore.js';
import { type Backup, describePoint, fetchBackup, isLocation, pointToJson } from './source.js';

export interface PrefixFlags extends ClientFlags, KeyPrefixFlags {
  readonly at?: string;
  readonly keepRemainingTtls?: boolean;
  readonly all?: boolean;
  readonly merge?: boolean;
  readonly replace?: boolean;
  readonly dryRun?: boolean;
  readonly fromOtherCluster?: boolean;
}

/** Long enough for a restore to outlast an election or a write stall. */
export const CLUSTER_TIMEOUT_MS = 30_000;
const TEMPORARY_TIMEOUT_MS = 600_000;

function resolveOptions({ prefix, hexKey, all, merge, replace, dryRun }: PrefixFlags): RangeRestoreOptions {
  if ((prefix !== undefined) === (all === true))
    throw new UsageError(
      all ? '--prefix and --all cannot be combined' : 'no keys were selected',
      'a restore into a running cluster needs exactly one selection of keys',
      'specify either --prefix or --all',
    );
  if (prefix !== undefined) rejectUnsetBound('--prefix', prefix, 'restore');
  if (merge === replace)
    throw new UsageError(
      'choose either --merge or --replace',
      'the cluster may have keys that the backup does not have: --merge keeps them, and --replace deletes them',
      'specify one of them, and add --dry-run to see its effect',
    );
  return {
    prefix: prefix === undefined ? '' : keyFromArgument(prefix, hexKey),
    replace: replace === true,
    dryRun: dryRun === true,
    nowMs: () => performance.now(),
  };
}

async function openBackup(backup: Backup, dir: string, { keepRemainingTtls }: PrefixFlags): Promise<KeyValue> {
  const clusterName = 'restore';
  const target = { dataDir: dir, id: 1, nodeIds: [1], bootstrapId: computeBootstrapId(clusterName, [1]) };
  await createDataDir(backup, target, { keepRemainingTtls, isTemporary: true });
  const { Store } = await import('../../embed/store.js');
  // The temporary store is scanned once, so a large cache would only use memory.
  return Store.open({
    dir,
    clusterName,
    mustExist: true,
    memoryBytes: MEMORY_BYTES_MIN,
    timeoutMs: TEMPORARY_TIMEOUT_MS,
  });
}

async function hasKeys(store: KeyValue, prefix: Bytes): Promise<boolean> {
  return (await store.scan({ prefix, limit: 1, keysOnly: true, skipLocks: true }).page()).entries.length > 0;
}

/** @throws UsageError if the backup of another or an unknown cluster would change existing keys without permission. */
async function checkOrigin(backup: Backup, client: Client, prefix: Bytes, flags: PrefixFlags, io: Io): Promise<void> {
  const origin = backup.snapshots.find(({ cluster }) => cluster !== undefined)?.cluster ?? 'unknown';
  if (origin === client.clusterId || flags.fromOtherCluster) return;
  const summary = `the backup is from cluster ${origin}, but the endpoints belong to cluster ${client.clusterId}`;
  if (!flags.dryRun && (await hasKeys(client, prefix)))
    throw new UsageError(
      summary,
      'this cluster has keys in the selection, which the restore would overwrite or delete',
      'check the source and the endpoints. If both are right, add --from-other-cluster',
    );
  const advice = 'Once the selection has keys, also to resume this restore, it needs --from-other-cluster';
  await write(io.stderr, `eraft: warning: ${summary}. ${advice}\n`);
}

function formatCounts({ locked, conflicts, ...counts }: RestoreCounts): string {
  const parts = Object.entries(counts).map(([name, count]) => `${count.toLocaleString('en-US')} ${name}`);
  if (locked > 0) parts.push(`${formatCount(locked, 'held lock')} skipped`);
  if (conflicts > 0) parts.push(formatCount(conflicts, 'conflict'));
  return parts.join(', ');
}

async function copyKeys(
  saved: KeyValue,
  cluster: KeyValueClient,
  options: RangeRestoreOptions,
  io: Io,
): Promise<RestoreCounts> {
  const restore = new RangeRestore(saved, cluster, KeyValueClient.redisCommandsOf(cluster), options);
  const { counts } = restore;
  try {
    await withStatusLine(io, () => `${options.dryRun ? 'dry run: ' : ''}${formatCounts(counts)}`, restore.run());
    return counts;
  } catch (error) {
    if (!options.dryRun && counts.created + counts.overwritten + counts.deleted > 0) {
      const advice = 'The following error concerns only the last request. Run the same command again to resume';
      await write(io.stderr, `eraft: the restore is INCOMPLETE: ${formatCounts(counts)}. ${advice}\n`);
    }
    throw error;
  }
}

async function report(backup: Backup, counts: RestoreCounts, flags: PrefixFlags, io: Io): Promise<ExitCode> {
  const dryRun = flags.dryRun === true;
  const summary = `from ${describePoint(backup)}: ${formatCounts(counts)}`;
  const text = dryRun ? `dry run ${summary}; nothing was changed` : `restored keys ${summary}`;
  await writeResultLine(io, flags, { point: pointToJson(backup), dryRun, ...counts }, text);
  if (dryRun || counts.conflicts === 0) return EXIT.ok;
  const problem = `skipped ${formatCount(counts.conflicts, 'key')} that changed during the restore`;
  await write(io.stderr, `eraft: ${problem}. To overwrite those changes, stop the writers and run it again\n`);
  return EXIT.failure;
}

export function restoreIntoCluster(
  source: string,
  flags: PrefixFlags,
  io: Io,
  temporary: TemporaryDirectory,
): Promise<ExitCode> {
  const options = resolveOptions(flags);
  // Without a fixed time, a repeated command would also choose a newer point instead of resuming.
  if (flags.at === undefined && isLocation(source))
    throw new UsageError(
      'a restore from a backup location into a running cluster needs --at',
      'the newest restore point may already contain the mistake, and restoring it would only undo the latest writes',
      'add --at with a time before the mistake; eraft backup list shows what can be restored',
    );
  const restore = async (client: Client): Promise<ExitCode> => {
    // Report a missing permission or an invalid prefix before the download.
    await hasKeys(client, options.prefix).catch((error: unknown) => {
      throw explainForbiddenRange(error, flags);
    });
    const backup = await fetchBackup(source, flags.at, io, temporary);
    await checkOrigin(backup, client, options.prefix, flags, io);
    const dir = join(temporary.path(), 'data');
    const saved = await withStatusLine(io, () => `unpacking ${describePoint(backup)}`, openBackup(backup, dir, flags));
    try {
      // With the wrong backup or time, --replace would only delete keys.
      if (!(await hasKeys(saved, options.prefix)))
        throw new UsageError(
          'there is nothing to restore',
          `${describePoint(backup)} has no unexpired keys${flags.all ? '' : ` with the prefix ${JSON.stringify(flags.prefix)}`}`,
          'check the prefix, or choose a time or a backup from before the keys were deleted',
        );
      return await report(backup, await copyKeys(saved, client, options, io), flags, io);
    } finally {
      await saved.close();
    }
  };
  return withClient(flags, io, restore, CLUSTER_TIMEOUT_MS);
}
