import { decodeGroupConf, type GroupConf, initialConf } from '../proto/group-conf.js';
import type { GroupRecovery } from '../storage/index.js';

/** The last position and membership of one Raft group's log in a data directory. */
export interface SurvivingLog {
  readonly lastTerm: number;
  /** Zero if the directory has no data for the group. */
  readonly lastIndex: number;
  /** The latest membership configuration, whether or not it is committed. */
  readonly conf: GroupConf;
}

/** Describes the group from its log. Without a stored configuration, `nodeId` is taken to be its only member. */
export function survivingLogOf(groupState: GroupRecovery, nodeId: number): SurvivingLog {
  const { lastIndex, confRecords } = groupState;
  // `termRuns` is a flat list of (first index, term) pairs, so its last element is the term of the last log entry. If
  // the log is empty, the term of the last compacted entry is used.
  const lastTerm = groupState.termRuns.at(-1) ?? groupState.compactedTerm;
  // `confRecords` are the configuration entries in the log, and `groupState.conf` is the configuration that precedes
  // them.
  const encodedConf = confRecords.at(-1)?.conf ?? groupState.conf;
  const conf =
    encodedConf === undefined || encodedConf.length === 0 ? initialConf([nodeId]) : decodeGroupConf(encodedConf);
  return { lastTerm, lastIndex, conf };
}
