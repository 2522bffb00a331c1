// Turns the source of `eraft restore`, which is a backup location, a file or a pipe, into local files.
import { createReadStream, statSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import type { Catalog } from '../../backup/catalog.js';
import { EraftError, reworded } from '../../base/errors.js';
import { formatBytes, formatDuration, formatTime } from '../../base/format.js';
import type { InspectedSnapshot } from '../../storage/offline-tools.js';
import { UsageError } from '../exit.js';
import { type Io, resolveRealPath, write } from '../io.js';
import { withStatusLine } from '../progress.js';
import type { TemporaryDirectory } from '../temporary-directory.js';
import { parseTime } from './time.js';

export interface Backup {
  /** The paths of the full backup and of the incremental backups after it. */
  readonly full: string;
  readonly increments: readonly string[];
  /** The contents of the last file, whose headers have the feature level and the settings of the restore point. */
  readonly snapshots: readonly InspectedSnapshot[];
  readonly isFromLocation: boolean;
  /** The Unix times between which the state was captured. A file records only `timeMs`, and a Raft snapshot neither. */
  readonly startedAtMs?: number;
  readonly timeMs: number | undefined;
}

const STDIN_PATHS = ['-', '/dev/stdin', '/dev/fd/0'];
/** A working continuous backup makes restore points at least this often. */
const POINT_AGE_MAX_MS = 60_000;

export function describePoint({ isFromLocation, timeMs }: Backup): string {
  if (timeMs === undefined) return 'the backup';
  return `${isFromLocation ? 'the restore point' : 'the backup of'} ${formatTime(timeMs)}`;
}

export function pointToJson({ timeMs, startedAtMs }: Backup) {
  return { time: timeMs === undefined ? undefined : formatTime(timeMs), timeMs, startedAtMs };
}

/** @param name - Replaces the path of a temporary file in errors. */
async function inspectFile(path: string, name = path): Promise<readonly InspectedSnapshot[]> {
  const { inspectBackup } = await import('../../storage/offline-tools.js');
  try {
    return (await inspectBackup(path)).snapshots;
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    const summary = error.explanation.summary.replaceAll(path, () => name);
    throw reworded(error, { summary, ...(error.code === 'ERAFT_DATA_DAMAGED' && { advice: 'use another backup' }) });
  }
}

async function readFile(path: string, name = path): Promise<Backup> {
  const snapshots = await inspectFile(path, name);
  return { full: path, increments: [], snapshots, isFromLocation: false, timeMs: snapshots[0]?.createdAtMs };
}

/** Saves the input first, because a backup is read twice: to verify it and to restore it. */
async function readPipe(input: Readable, name: string, temporary: TemporaryDirectory): Promise<Backup> {
  const path = join(temporary.path(), 'backup.snap');
  await writeFile(path, input, { mode: 0o600 }).catch((cause: unknown) => {
    const advice = 'if the disk is full, set TMPDIR to a directory with more space';
    throw new EraftError('ERAFT_IO', { summary: `cannot copy ${name} to ${path}`, advice }, { cause });
  });
  return readFile(path, name);
}

function readFileOrPipe(source: string, { stdin }: Io, temporary: TemporaryDirectory): Promise<Backup> {
  if (STDIN_PATHS.includes(source)) {
    if (stdin.isTTY !== true) return readPipe(stdin, 'standard input', temporary);
    throw new UsageError('cannot read a backup from a terminal', 'a backup is binary data', 'redirect the input');
  }
  if (statSync(source, { throwIfNoEntry: false })?.isFIFO())
    return readPipe(createReadStream(source), source, temporary);
  return readFile(resolveRealPath(source));
}

/** Returns a warning if the chosen point may lack more writes than the user expects. */
function describeOldPoint(catalog: Catalog, atMs: number, pointMs: number): string | undefined {
  const gap = catalog.gaps().find(({ fromMs, toMs }) => fromMs < atMs && atMs < toMs);
  const choice = `The last restore point before it is ${formatTime(pointMs)}, ${formatDuration(atMs - pointMs)} earlier`;
  if (gap !== undefined)
    return `${formatTime(atMs)} is in a gap of the backups, which ends at ${formatTime(gap.toMs)}. ${choice}`;
  return atMs - pointMs > POINT_AGE_MAX_MS
    ? `no backup was made shortly before ${formatTime(atMs)}. ${choice}`
    : undefined;
}

function chooseChain(catalog: Catalog, atMs: number | undefined) {
  try {
    return catalog.chainAt(atMs);
  } catch (error) {
    if (!EraftError.is(error)) throw error;
    // The default advice for these codes is about data directories.
    throw reworded(error, { advice: 'run eraft backup list to see what can be restored' });
  }
}

async function download(
  location: string,
  atMs: number | undefined,
  io: Io,
  temporary: TemporaryDirectory,
): Promise<Backup> {
  const { Catalog } = await import('../../backup/catalog.js');
  const { openBackupTarget } = await import('../../backup/location.js');
  const onDamage = ({ message }: Error) =>
    io.stderr.write(`eraft: warning: using an older chain, because ${message}\n`);
  const catalog = await Catalog.open(openBackupTarget(location), { onDamage });
  const chain = chooseChain(catalog, atMs);
  const last = chain.increments.at(-1) ?? chain.full;
  const { startedAtMs, timeMs } = last.point;
  const warning = describeOldPoint(catalog, atMs ?? timeMs, timeMs);
  if (warning !== undefined) await write(io.stderr, `eraft: warning: ${warning}\n`);
  const bytes = chain.increments.reduce((sum, increment) => sum + increment.bytes, chain.full.bytes);
  const files = await withStatusLine(
    io,
    () => `downloading ${formatBytes(bytes)}`,
    catalog.downloadPoint(chain, temporary.path()),
  );
  const snapshots = await inspectFile(files.increments.at(-1) ?? files.full, last.name);
  return { ...files, snapshots, isFromLocation: true, startedAtMs, timeMs };
}

/** Tells the location of a continuous backup from a file or a pipe. */
export function isLocation(source: string): boolean {
  return (
    source.includes('://') || (source !== '-' && statSync(source, { throwIfNoEntry: false })?.isDirectory() === true)
  );
}

/** Returns the newest backup in `source` that is not after the time `at`. */
export async function fetchBackup(
  source: string,
  at: string | undefined,
  io: Io,
  temporary: TemporaryDirectory,
): Promise<Backup> {
  const atMs = at === undefined ? undefined : parseTime('--at', at);
  if (isLocation(source)) return download(source, atMs, io, temporary);
  const backup = await readFileOrPipe(source, io, temporary);
  if (atMs === undefined || (backup.timeMs !== undefined && backup.timeMs <= atMs)) return backup;
  throw new UsageError(
    `the file cannot be restored to ${formatTime(atMs)}`,
    `it holds only one state, from ${backup.timeMs === undefined ? 'an unknown time' : formatTime(backup.timeMs)}`,
    'use an older file or the location of a continuous backup, or remove --at',
  );
}
