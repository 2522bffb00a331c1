// `eraft inspect`: shows and verifies the contents of a snapshot, a backup, a log or a data directory. It is read-only.
import type { Command } from 'commander';
import { jsonBytes } from '../../base/bytes.js';
import { decodeGroupConf, ROLE } from '../../proto/group-conf.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type {
  Inspected,
  InspectedBackup,
  InspectedLog,
  InspectedSnapshot,
  InspectedStoreGroup,
} from '../../storage/files.js';
import type { Action } from '../exit.js';
import { EXIT, type ExitCode } from '../exit.js';
import { followed, type Io, write } from '../io.js';
import { readableKey } from '../shard-table.js';

type Line = readonly [name: string, value: string | number];

/** Formats the fields as two aligned columns. */
function aligned(lines: readonly Line[], indent = ''): string {
  const width = Math.max(...lines.map(([name]) => name.length));
  return lines.map(([name, value]) => `${indent}${name.padEnd(width)}  ${value}\n`).join('');
}

/**
 * Formats a hex-encoded configuration as `node id=directory id` pairs. A `-` means that no directory id is recorded
 * yet.
 */
function members(conf: string): string {
  if (conf === '') return 'not recorded';
  const named = [...decodeGroupConf(Buffer.from(conf, 'hex')).members].map(
    ([id, { uid, role }]) => `${nodeOf(id)}=${uid ?? '-'}${(role & ROLE.voter) === 0 ? ' (non-voting)' : ''}`,
  );
  return named.join(', ');
}

/** Formats the feature level that is stored in a hex-encoded configuration. */
function featureLevel(conf: string): string {
  return conf === '' ? 'not recorded' : String(decodeGroupConf(Buffer.from(conf, 'hex')).level.number);
}

/** Sums the snapshots of a backup. The shard and key counts exclude a group that holds only cluster metadata. */
export function totalOf(shards: readonly InspectedSnapshot[]): Record<'count' | 'keys' | 'bytes' | 'revision', number> {
  const sum = (of: (shard: InspectedSnapshot) => number): number => shards.reduce((total, it) => total + of(it), 0);
  const revision = Math.max(...shards.map((shard) => shard.revision));
  const count = shards.filter(({ system }) => !system).length;
  return { count, keys: sum(({ keys, system }) => (system ? 0 : keys)), bytes: sum(({ bytes }) => bytes), revision };
}

/** Describes the shard's key range. Returns no fields if the shard covers the whole key space. */
function rangeLines({ group, start, end, system }: InspectedSnapshot): Line[] {
  if (system) return [['group', `${group} (cluster metadata)`]];
  if (start === '' && end === '') return [];
  const [from, to] = [start, end].map((key) => readableKey(jsonBytes(Buffer.from(key, 'hex'))));
  return [['shard', `${group}, from ${from} ${end === '' ? 'to the last key' : `up to ${to}`}`]];
}

function backupText({ snapshots, missing }: InspectedBackup): string {
  const { count, keys, bytes, revision } = totalOf(snapshots);
  const head = aligned([
    ['backup', `${count} shards, ${bytes} bytes`],
    ['keys', keys],
    ['revision', revision],
    ...missingLines(missing),
  ]);
  return `${head}${snapshots.map((each) => `  snapshot:\n${aligned(snapshotLines(each), '    ')}`).join('')}`;
}

function missingLines(missing = ''): Line[] {
  return missing === '' ? [] : [['INCOMPLETE', `cannot be restored: ${missing}`]];
}

function snapshotLines(it: InspectedSnapshot): Line[] {
  return [
    ['snapshot', it.id],
    ...rangeLines(it),
    ['format', it.version],
    ['cluster', it.cluster || 'no id assigned yet'],
    ['bootstrap id', it.founders],
    ['index, term', `${it.index}, ${it.term}`],
    ['revision', it.revision],
    ['keys, sessions', `${it.keys}, ${it.sessions}`],
    ['largest value', `${it.largestValueBytes} bytes`],
    ['members', members(it.conf)],
    ['feature level', featureLevel(it.conf)],
    ['file', `${it.bytes} bytes, ${it.chunks} chunks; ${it.rawBytes} bytes uncompressed`],
  ];
}

function logText(it: InspectedLog, indent: string): string {
  const groups = it.groups.map((group) =>
    aligned(
      [
        ['group', group.group],
        ['term, vote', `${group.term}, ${group.vote === 0 ? 'none' : group.vote}`],
        ['commit (known)', group.commit],
        ['entries', `${group.compactedIndex + 1} to ${group.lastIndex}, ${group.recordBytes} bytes`],
        ['last term', group.lastTerm],
        ['next revision', group.nextRevision],
        ['members', members(group.conf ?? '')],
        ['feature level', featureLevel(group.conf ?? '')],
      ],
      `${indent}  `,
    ),
  );
  return `${indent}log: ${it.segments} files, ${it.bytes} bytes\n${groups.join('')}`;
}

function storeText(groups: readonly InspectedStoreGroup[] | null): string {
  if (groups === null) return '  store: never flushed; all data is in the log\n';
  const text = groups.map((it) =>
    aligned(
      [
        ['group', it.group],
        ['cluster', it.cluster || 'no id assigned yet'],
        ['index, term', `${it.index}, ${it.term}`],
        ['revision', it.revision],
        ['keys, sessions', `${it.keys}, ${it.sessions}`],
        ['bytes', it.bytes],
      ],
      '    ',
    ),
  );
  return `  store (as of the last flush):\n${text.join('')}`;
}

/** Formats the result as text. `--json` prints more fields. */
function inspectedText(it: Inspected): string {
  if (it.kind === 'snapshot') return aligned([...snapshotLines(it), ...missingLines(it.missing)]);
  if (it.kind === 'backup') return backupText(it);
  if (it.kind === 'log') return logText(it, '');
  const head = aligned([
    ['data directory of node', it.replica],
    ['bootstrap id', it.founders],
    ['directory id', it.uid],
    ['has voted or acknowledged entries', it.blank ? 'no' : 'yes'],
    ...(it.backup === undefined ? [] : [['restored or recovered from', it.backup] as const]),
  ]);
  const log = it.log === undefined ? '  log: none\n' : logText(it.log, '  ');
  const snapshots = it.snapshots.map((each) => `  snapshot:\n${aligned(snapshotLines(each), '    ')}`);
  return `${head}${log}${storeText(it.store)}${snapshots.join('')}`;
}

interface InspectFlags {
  readonly json?: boolean;
}

async function inspect(path: string, flags: InspectFlags, io: Io): Promise<ExitCode> {
  const { inspectFiles } = await import('../../storage/files.js');
  const found = await inspectFiles(followed(path));
  await write(io.stdout, flags.json === true ? `${JSON.stringify(found, null, 2)}\n` : inspectedText(found));
  return EXIT.ok;
}

export function addInspect(program: Command, io: Io, run: (action: Action) => void): void {
  program
    .command('inspect')
    .argument('<path>', 'a snapshot or backup file, a log directory, or a data directory')
    .description('show the contents of a backup, log or data directory, and check it for corruption')
    .option('--json', 'print JSON')
    .addHelpText('after', '\nStop the node first: a directory that is in use may appear to be corrupt.')
    .action((path: string, flags: InspectFlags) => run(() => inspect(path, flags, io)));
}
