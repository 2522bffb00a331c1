// `eraft inspect`: shows and verifies the contents of a snapshot, a backup, a log or a data directory. It is read-only.
//
// A backup holds one snapshot for each Raft group, and each group serves one shard (a key range). In the output, the
// directory id is the random id of a node's data directory, and the bootstrap id is a hash of the cluster's name and
// initial node ids. The feature level is the version of replicated behaviour that all nodes support.
import { basename, dirname } from 'node:path';
import type { Command } from 'commander';
import { toJsonBytes } from '../../base/bytes.js';
import { formatCount } from '../../base/format.js';
import { decodeGroupConf, ROLE } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type {
  InspectedBackup,
  InspectedLog,
  InspectedSnapshot,
  InspectedStoreGroup,
  InspectionResult,
} from '../../storage/offline-tools.js';
import type { RunCommand } from '../action.js';
import { EXIT, type ExitCode } from '../exit.js';
import { type Io, resolveRealPath, write } from '../io.js';
import { formatStartKey } from '../shard-table.js';

type Field = readonly [name: string, value: string | number];

/** Formats the fields as two aligned columns. */
function formatFields(fields: readonly Field[], indent = ''): string {
  const width = Math.max(...fields.map(([name]) => name.length));
  return fields.map(([name, value]) => `${indent}${name.padEnd(width)}  ${value}\n`).join('');
}

/** Formats the members of a hex-encoded Raft configuration, each with its node id and directory id. */
function formatMembers(confHex: string | undefined): string {
  if (confHex === undefined) return 'not recorded';
  const labels = [...decodeGroupConf(Buffer.from(confHex, 'hex')).members].map(
    ([id, { directoryId, role }]) =>
      `node ${nodeOf(id)} (directory id ${directoryId ?? 'not recorded'}${(role & ROLE.voter) === 0 ? ', non-voting' : ''})`,
  );
  return labels.join(', ');
}

/** Formats the feature level that is stored in a hex-encoded configuration. */
function formatFeatureLevel(confHex: string | undefined): string {
  return confHex === undefined ? 'not recorded' : String(decodeGroupConf(Buffer.from(confHex, 'hex')).level.number);
}

/**
 * Sums the snapshots of a backup. `count` is the number of shards, and `revision` (a counter of writes) is the highest
 * of any shard. `count` and `keys` exclude the `system` group, which holds only cluster metadata.
 */
export function backupTotals(
  snapshots: readonly InspectedSnapshot[],
): Record<'count' | 'keys' | 'bytes' | 'revision', number> {
  const sum = (select: (snapshot: InspectedSnapshot) => number): number =>
    snapshots.reduce((total, snapshot) => total + select(snapshot), 0);
  const revision = Math.max(...snapshots.map((snapshot) => snapshot.revision));
  const count = snapshots.filter(({ system }) => !system).length;
  return { count, keys: sum(({ keys, system }) => (system ? 0 : keys)), bytes: sum(({ bytes }) => bytes), revision };
}

/** Describes the shard's key range. Returns no fields if the shard covers the whole key space. */
function rangeFields({ group, start, end, system }: InspectedSnapshot): Field[] {
  if (system) return [['group', `${group} (cluster metadata)`]];
  if (start === '' && end === '') return [];
  const [from, to] = [start, end].map((key) => formatStartKey(toJsonBytes(Buffer.from(key, 'hex'))));
  return [
    [
      'shard',
      `${group}, from ${start === '' ? 'the first key' : from} ${end === '' ? 'to the last key' : `up to ${to}`}`,
    ],
  ];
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
  return `${header}${snapshots.map((snapshot) => `  snapshot:\n${formatFields(snapshotFields(snapshot), '    ')}`).join('')}`;
}

function createdFields(snapshot: InspectedSnapshot | undefined): Field[] {
  return snapshot?.createdAtMs === undefined ? [] : [['created', new Date(snapshot.createdAtMs).toISOString()]];
}

function incompleteFields(defect: string | undefined): Field[] {
  return defect === undefined ? [] : [['INCOMPLETE', `cannot be restored: ${defect}`]];
}

/** `sessions` counts the client sessions, with which the group detects retried writes. */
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
    ['largest value', `${formatCount(snapshot.largestValueBytes, 'byte')}`],
    ['members', formatMembers(snapshot.conf)],
    ['feature level', formatFeatureLevel(snapshot.conf)],
    [
      'file',
      `${formatCount(snapshot.bytes, 'byte')}, ${formatCount(snapshot.chunks, 'chunk')}; ${formatCount(snapshot.rawBytes, 'byte')} uncompressed`,
    ],
  ];
}

function formatLog(log: InspectedLog, indent: string): string {
  const groupTexts = log.groups.map((group) =>
    formatFields(
      [
        ['group', group.group],
        ['term, vote', `${group.term}, ${group.vote ?? 'none'}`],
        ['commit (known)', group.commit],
        ['entries', `${group.compactedIndex + 1} to ${group.lastIndex}, ${formatCount(group.recordBytes, 'byte')}`],
        ['last term', group.lastTerm],
        ['next revision', group.nextRevision],
        ['members', formatMembers(group.conf)],
        ['feature level', formatFeatureLevel(group.conf)],
      ],
      `${indent}  `,
    ),
  );
  return `${indent}log: ${formatCount(log.segments, 'file')}, ${formatCount(log.bytes, 'byte')}\n${groupTexts.join('')}`;
}

/** Formats the state of each group in the store (RocksDB), to which committed entries are applied. */
function formatStore(groups: readonly InspectedStoreGroup[] | null): string {
  if (groups === null) return '  store: never flushed; all data is in the log\n';
  const groupTexts = groups.map((group) =>
    formatFields(
      [
        ['group', group.group],
        ['cluster', group.cluster ?? 'no id assigned yet'],
        ['index, term', `${group.index}, ${group.term}`],
        ['revision', group.revision],
        ['keys, sessions', `${group.keys}, ${group.sessions}`],
        ['bytes', group.bytes],
      ],
      '    ',
    ),
  );
  return `  store (as of the last flush):\n${groupTexts.join('')}`;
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
  ]);
  const log = result.log === undefined ? '  log: none\n' : formatLog(result.log, '  ');
  const snapshots = result.snapshots.map(
    (snapshot) => `  snapshot:\n${formatFields(snapshotFields(snapshot), '    ')}`,
  );
  return `${header}${log}${formatStore(result.store)}${snapshots.join('')}`;
}

async function inspect(path: string, flags: { readonly json?: boolean }, io: Io): Promise<ExitCode> {
  const { inspectFiles } = await import('../../storage/offline-tools.js');
  const realPath = resolveRealPath(path);
  const inspected = await inspectFiles(realPath);
  const text = flags.json === true ? `${JSON.stringify(inspected, null, 2)}\n` : formatInspected(inspected, realPath);
  await write(io.stdout, text);
  return EXIT.ok;
}

export function addInspectCommand(program: Command, run: RunCommand): void {
  program
    .command('inspect')
    .argument('<path>', 'a snapshot or backup file, a log directory, or a data directory')
    .description('show the contents of a backup, log or data directory, and check it for corruption')
    .option('--json', 'print JSON')
    .addHelpText('after', '\nStop the node first: a directory that is in use may appear to be corrupt.')
    .action(run(inspect));
}
