// Turns a cross-shard snapshot of all groups into a capture, from which full and incremental backups are streamed.
import { EraftError } from '../../base/errors.js';
import {
  decodePositionReply,
  encodeFullContent,
  encodeIncrementalContent,
  type GroupPosition,
  POSITION_CONTENT,
  type PointPositions,
  parsePointPositions,
} from '../proto/content.js';

export type ByteStream = AsyncGenerator<Uint8Array, void, undefined>;

/**
 * A restore point that is pinned on the shards' nodes, so that backups can be read from it. Several captures may be
 * open at once. Each keeps overwritten data on disk until it is released.
 */
export interface Capture {
  /** The state has every write that was acknowledged before this Unix time. */
  readonly startedAtMs: number;
  /** The state has no write that began after this Unix time. */
  readonly timeMs: number;
  /** Identifies the restore point, for `streamChanges` of a later capture on any node. About 90 bytes per shard. */
  readonly positions: string;
  /** Returns true if a restore of an earlier point gives this state. */
  isUnchangedSince(sincePositions: string): boolean;
  streamFull(): ByteStream;
  /**
   * Streams the incremental backup from an earlier restore point to this one.
   *
   * @throws EraftError (rejects, possibly after some bytes) ERAFT_HISTORY_LOST if a shard no longer has the changes.
   */
  streamChanges(sincePositions: string): ByteStream;
  /** Must be called once the streams have ended. Further calls do nothing. */
  release(): void;
}

/** A cross-shard snapshot of all groups. */
export interface PinnedGroups extends Pick<Capture, 'startedAtMs' | 'timeMs' | 'release'> {
  /** The meta group, and then the shards in key order. */
  readonly groups: readonly number[];
  /** Reads from one group what `content` selects (ts/backup/proto/content.ts). */
  stream(group: number, content: Uint8Array): AsyncIterable<Uint8Array>;
}

/**
 * Creates the capture, for which it reads the position of each group.
 *
 * @throws EraftError (rejects) ERAFT_UNAVAILABLE if a change log was not recording, after calling `onNotRecording`. The
 *   next incremental backup would otherwise miss that shard's writes without noticing.
 */
export async function createCapture(pinned: PinnedGroups, onNotRecording: (group: number) => void): Promise<Capture> {
  const { startedAtMs, timeMs, release } = pinned;
  const positions = { cluster: '', timeMs, groups: [] as GroupPosition[] };
  for (const group of pinned.groups) {
    const pieces: Uint8Array[] = [];
    for await (const piece of pinned.stream(group, POSITION_CONTENT)) pieces.push(piece);
    const { cluster, isRecording, ...position } = decodePositionReply(Buffer.concat(pieces));
    if (!isRecording) {
      onNotRecording(group);
      throw new EraftError(
        'ERAFT_UNAVAILABLE',
        `shard ${group} cannot start to record its changes. Check that it accepts writes`,
      );
    }
    positions.cluster = cluster;
    positions.groups.push({ group, ...position });
  }
  return {
    startedAtMs,
    timeMs,
    positions: JSON.stringify(positions),
    isUnchangedSince: (sincePositions) => isUnchanged(readPositions(sincePositions).groups, positions.groups),
    async *streamFull() {
      for (const group of pinned.groups) yield* pinned.stream(group, encodeFullContent(timeMs));
    },
    streamChanges: (sincePositions) => streamChanges(pinned, positions.cluster, sincePositions),
    release,
  };
}

/** The log index is not compared, because it also grows through the entries of the backup itself. */
function isUnchanged(since: readonly GroupPosition[], now: readonly GroupPosition[]): boolean {
  const contents = (groups: readonly GroupPosition[]): string =>
    groups.map(({ group, changeLog, queue, users }) => [group, changeLog, queue, users]).join(' ');
  return contents(since) === contents(now) && !now.some(({ hasPendingRows }) => hasPendingRows);
}

async function* streamChanges(pinned: PinnedGroups, cluster: string, sincePositions: string): ByteStream {
  const since = readPositions(sincePositions);
  if (since.cluster !== cluster) throw historyLostError('the previous restore point belongs to another cluster');
  const positionByGroup = new Map(since.groups.map((position) => [position.group, position]));
  for (const group of pinned.groups) {
    try {
      yield* pinned.stream(group, encodeIncrementalContent(pinned.timeMs, since.timeMs, positionByGroup.get(group)));
    } catch (error) {
      if (!EraftError.is(error) || error.code !== 'ERAFT_HISTORY_LOST') throw error;
      throw historyLostError(`shard ${group} no longer has all changes since the previous restore point`);
    }
  }
}

/** @throws EraftError ERAFT_HISTORY_LOST if `positions` did not come from a capture. */
export function readPositions(positions: string): PointPositions {
  try {
    return parsePointPositions(positions);
  } catch {
    throw historyLostError('the record of the previous restore point is damaged');
  }
}

function historyLostError(reason: string): EraftError {
  return new EraftError('ERAFT_HISTORY_LOST', `${reason}. A new full backup is needed`);
}
