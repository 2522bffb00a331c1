import { decodeGroupConf, type GroupConf, initialConf } from '../proto/group-conf.js';
import type { GroupRecovery, SnapshotFile } from '../storage/index.js';

/** The last position and membership of one Raft group's log in a data directory. */
export interface SurvivingLog {
  readonly lastTerm: number;
  /** Zero if the directory has no data for the group. */
  readonly lastIndex: number;
  /** A snapshot that was received but not yet installed, and is newer than the log. */
  readonly pendingSnapshot: SnapshotFile | undefined;
  /** The latest membership configuration, whether or not it is committed. */
  readonly conf: GroupConf;
}

/**
 * Describes the group from its log (`groupState`), or from its latest snapshot if that is newer. A group without a
 * stored configuration is taken to have `nodeId` as its only member.
 */
export function survivingLogOf(
  groupState: GroupRecovery,
  latestSnapshot: SnapshotFile | null,
  nodeId: number,
): SurvivingLog {
  const { lastIndex, confRecords } = groupState;
  // `termRuns` is a flat list of (first index, term) pairs, so its last element is the term of the last log entry. If
  // the log is empty, the term of the last compacted entry is used.
  const lastTerm = groupState.termRuns.at(-1) ?? groupState.compactedTerm;
  // Compare the terms first, and then the indexes.
  const isSnapshotNewer =
    latestSnapshot !== null && (latestSnapshot.term - lastTerm || latestSnapshot.index - lastIndex) > 0;
  // `confRecords` are the configuration entries in the log, and `groupState.conf` is the configuration that precedes
  // them.
  const encodedConf = isSnapshotNewer ? latestSnapshot.conf : (confRecords.at(-1)?.conf ?? groupState.conf);
  const conf =
    encodedConf === undefined || encodedConf.length === 0 ? initialConf([nodeId]) : decodeGroupConf(encodedConf);
  if (!isSnapshotNewer) return { lastTerm, lastIndex, pendingSnapshot: undefined, conf };
  return { lastTerm: latestSnapshot.term, lastIndex: latestSnapshot.index, pendingSnapshot: latestSnapshot, conf };
}
