// `eraft inspect`: shows and verifies the contents of a snapshot, a backup, a log or a data directory. It is read-only.
import { basename, dirname } from 'node:path';
import { toJsonBytes } from '../../base/bytes.js';
import { EraftError } from '../../base/errors.js';
import { formatCount, formatTime } from '../../base/format.js';
import { decodeGroupConf, ROLE } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type {
  InspectedBackup,
  InspectedLog,
  InspectedSnapshot,
  InspectedStoreGroup,
  InspectionResult,
} from '../../storage/offline-tools.js';
import { backupTotals, warnOfUnconfirmedUsers } from '../backup-summary.js';
import type { CliCommand } from '../command.js';
import { type Io, resolveRealPath, writeResult } from '../io.js';
import { formatStartKey } from '../shard-table.js';

type Field = readonly [name: string, value: string | number];

/** Formats the fields as two aligned columns. */
function formatFields(fields: readonly Field[], indent = ''): string {
  const width = Math.max(...fields.map(([name]) => name.length));
  return fields.map(([name, value]) => `${indent}${name.padEnd(width)}  ${value}\n`).join('');
}

/** Describes a hex-encoded Raft configuration: each member with its directory id, and the feature level. */
function confFields(confHex: string | undefined): Field[] {
  const conf = confHex === undefined ? undefined : decodeGroupConf(Buffer.from(confHex, 'hex'));
  const members = [...(conf?.members ?? [])].map(
    ([id, { directoryId, role }]) =>
      `node ${nodeOf(id)} (directory id ${directoryId ?? 'not recorded'}${(role & ROLE.voter) === 0 ? ', non-voting' : ''})`,
  );
  return [
    ['members', conf === undefined ? 'not recorded' : members.join(', ')],
    ['feature level', conf?.level.number ?? 'not recorded'],
  ];
}

/** Describes the shard's key range. Returns no fields if the shard covers the whole key space. */
function rangeFields({ group, start, end, system }: InspectedSnapshot): Field[] {
  if (system) return [['group', `${group} (cluster metadata)`]];
  if (start === '' && end === '') return [];
  const [from, to] = [start, end].map((key) => formatStartKey(toJsonBytes(Buffer.from(key, 'hex'))));
  const range = `from ${start === '' ? 'the first key' : from} ${end === '' ? 'to the last key' : `up to ${to}`}`;
  return [['shard', `${group}, ${range}`]];
}

function formatBackup({ snapshots, defect }: InspectedBackup): string {
  const { count, keys, bytes, revision } = backupTotals(snapshots);
  const header = formatFields([
    ['backup', `${formatCount(count, 'shard')}, ${formatCount(bytes, 'byte')}`],
    ...createdFields(snapshots[0]),
    ['keys', keys],
    ['revision', revision],
    ...incompleteFields(defect),
  ]);
  return header + formatSnapshots(snapshots);
}

function formatSnapshots(snapshots: readonly InspectedSnapshot[]): string {
  return snapshots.map((snapshot) => `  snapshot:\n${formatFields(snapshotFields(snapshot), '    ')}`).join('');
}

function createdFields(snapshot: InspectedSnapshot | undefined): Field[] {
  return snapshot?.createdAtMs === undefined ? [] : [['created', formatTime(snapshot.createdAtMs)]];
}

function incompleteFields(defect: string | undefined): Field[] {
  return defect === undefined ? [] : [['INCOMPLETE', `cannot be restored: ${defect}`]];
}

function snapshotFields(snapshot: InspectedSnapshot): Field[] {
  return [
    ['snapshot', snapshot.id],
    ...rangeFields(snapshot),
    ['format', snapshot.version],
    ['cluster', snapshot.cluster ?? 'no id assigned yet'],
    ['bootstrap id', snapshot.bootstrapId],
    ['index, term', `${snapshot.index}, ${snapshot.term}`],
    ['revision', snapshot.revision],
    ['keys, sessions', `${snapshot.keys}, ${snapshot.sessions}`],
    ['largest value', formatCount(snapshot.largestValueBytes, 'byte')],
    ...confFields(snapshot.conf),
    [
      'file',
      `${formatCount(snapshot.bytes, 'byte')}, ${formatCount(snapshot.chunks, 'chunk')}; ${formatCount(snapshot.rawBytes, 'byte')} uncompressed`,
    ],
  ];
}

function formatLog(log: InspectedLog, indent: string): string {
  const groupFields = log.groups.map((group): Field[] => [
    ['group', group.group],
    ['term, vote', `${group.term}, ${group.vote ?? 'none'}`],
    ['commit (known)', group.commit],
    ['entries', `${group.compactedIndex + 1} to ${group.lastIndex}, ${formatCount(group.recordBytes, 'byte')}`],
    ['last term', group.lastTerm],
    ['next revision', group.nextRevision],
    ...confFields(group.conf),
  ]);
  const groupTexts = groupFields.map((fields) => formatFields(fields, `${indent}  `));
  return `${indent}log: ${formatCount(log.segments, 'file')}, ${formatCount(log.bytes, 'byte')}\n${groupTexts.join('')}`;
}

/** Formats the state of each group in the store. */
function formatStore(groups: readonly InspectedStoreGroup[] | null): string {
  if (groups === null) return '  store: never flushed; all data is in the log\n';
  const groupFields = groups.map((group): Field[] => [
    ['group', group.group],
    ['cluster', group.cluster ?? 'no id assigned yet'],
    ['index, term', `${group.index}, ${group.term}`],
    ['revision', group.revision],
    ['keys, sessions', `${group.keys}, ${group.sessions}`],
    ['bytes', group.bytes],
  ]);
  return `  store (as of the last flush):\n${groupFields.map((fields) => formatFields(fields, '    ')).join('')}`;
}

/**
 * The archive of a rebuilt replica holds one shard by design. Only its directory distinguishes it from a backup that
 * has lost its other shards.
 */
function coverageFields(path: string, defect: string | undefined): Field[] {
  if (defect === undefined || basename(dirname(path)) !== 'diverged') return incompleteFields(defect);
  return [['archive', 'the old data of one rebuilt replica; eraft restore needs a backup of all shards']];
}

/** Formats the result as text. `--json` prints more fields. */
function formatInspected(result: InspectionResult, path: string): string {
  if (result.kind === 'snapshot')
    return formatFields([...snapshotFields(result), ...createdFields(result), ...coverageFields(path, result.defect)]);
  if (result.kind === 'backup') return formatBackup(result);
  if (result.kind === 'log') return formatLog(result, '');
  const header = formatFields([
    ['node id', result.nodeId],
    ['bootstrap id', result.bootstrapId],
    ['directory id', result.directoryId],
    ['has voted or acknowledged entries', result.uninitialized ? 'no' : 'yes'],
    ...(result.backup === undefined ? [] : [['restored or recovered from', result.backup] as const]),
    ...(result.logLoss === undefined ? [] : [['MUST NOT RUN AGAIN', result.logLoss] as const]),
  ]);
  const log = result.log === undefined ? '  log: none that is readable\n' : formatLog(result.log, '  ');
  return `${header}${log}${formatStore(result.store)}`;
}

async function inspect(path: string, flags: { readonly json?: boolean }, io: Io): Promise<void> {
  const { inspectFiles } = await import('../../storage/offline-tools.js');
  const realPath = resolveRealPath(path);
  const inspected = await inspectFiles(realPath);
  await writeResult(io, flags, inspected, formatInspected(inspected, realPath));
  if (inspected.kind === 'backup') await warnOfUnconfirmedUsers(inspected.snapshots, io);
  if (inspected.kind === 'data' && inspected.log === undefined && inspected.logLoss !== undefined)
    throw new EraftError('ERAFT_LOG_LOST', {
      summary: `the log of node ${inspected.nodeId} cannot be read`,
      reason: inspected.logLoss,
    });
}

export function addInspectCommand(program: CliCommand): void {
  program
    .command('inspect')
    .argument('<path>', 'a snapshot or backup file, a log directory, or a data directory')
    .description('show the contents of a backup, log or data directory, and check it for corruption')
    .option('--json', 'print JSON')
    .addHelpText('after', '\nStop the node first: a directory that is in use may appear to be corrupt.')
    .run(inspect);
}
