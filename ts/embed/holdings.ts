import { decodeGroupConf, initialConf, type GroupConf } from '../proto/group-conf.js';
import type { GroupRecovery, Snapshot } from '../storage/index.js';

/** The end of one group's log in a data directory, as input to unsafe recovery. */
export interface Holdings {
  readonly lastTerm: number;
  /** Zero if the directory has no data for the group. */
  readonly lastIndex: number;
  /**
   * The id of a received but not yet installed snapshot that is newer than the log, or an empty string if there is
   * none.
   */
  readonly snapshot: string;
  /** The latest configuration, whether or not it is committed. */
  readonly conf: GroupConf;
}

export function holdingsOf(group: GroupRecovery, arrived: Snapshot | null, id: number): Holdings {
  const { lastIndex, confRecords } = group;
  const lastTerm = group.termRuns.at(-1) ?? group.compactedTerm;
  const isBeyond = arrived !== null && (arrived.term - lastTerm || arrived.index - lastIndex) > 0;
  const found = isBeyond ? arrived.conf : (confRecords.at(-1)?.conf ?? group.conf);
  const conf = found === undefined || found.length === 0 ? initialConf([id]) : decodeGroupConf(found);
  if (!isBeyond) return { lastTerm, lastIndex, snapshot: '', conf };
  return { lastTerm: arrived.term, lastIndex: arrived.index, snapshot: arrived.id, conf };
}
