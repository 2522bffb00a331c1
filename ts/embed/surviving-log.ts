import { decodeGroupConf, type GroupConf, initialConf } from '../proto/group-conf.js';
import type { GroupRecovery, Snapshot } from '../storage/index.js';

/**
 * The end of one Raft group's log in a data directory. It is input to unsafe recovery (recovery.ts), which creates a
 * new cluster from one node's data.
 */
export interface SurvivingLog {
  readonly lastTerm: number;
  /** Zero if the directory has no data for the group. */
  readonly lastIndex: number;
  /**
   * The id of a received but not yet installed snapshot that is newer than the log, or an empty string if there is
   * none.
   */
  readonly pendingSnapshotId: string;
  /** The latest configuration, whether or not it is committed. */
  readonly conf: GroupConf;
}

export function survivingLogOf(
  groupRecovery: GroupRecovery,
  pendingSnapshot: Snapshot | null,
  nodeId: number,
): SurvivingLog {
  const { lastIndex, confRecords } = groupRecovery;
  // The last element of `termRuns` is the term of the last log entry.
  const lastTerm = groupRecovery.termRuns.at(-1) ?? groupRecovery.compactedTerm;
  // Compare the terms first, and then the indexes.
  const isSnapshotNewer =
    pendingSnapshot !== null && (pendingSnapshot.term - lastTerm || pendingSnapshot.index - lastIndex) > 0;
  const encodedConf = isSnapshotNewer ? pendingSnapshot.conf : (confRecords.at(-1)?.conf ?? groupRecovery.conf);
  const conf =
    encodedConf === undefined || encodedConf.length === 0 ? initialConf([nodeId]) : decodeGroupConf(encodedConf);
  if (!isSnapshotNewer) return { lastTerm, lastIndex, pendingSnapshotId: '', conf };
  return {
    lastTerm: pendingSnapshot.term,
    lastIndex: pendingSnapshot.index,
    pendingSnapshotId: pendingSnapshot.id,
    conf,
  };
}
