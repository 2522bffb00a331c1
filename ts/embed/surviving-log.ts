import { decodeGroupConf, type GroupConf, initialConf } from '../proto/group-conf.js';
import type { GroupRecovery } from '../storage/index.js';

export interface LogPosition {
  readonly term: number;
  readonly index: number;
}

/** One Raft group's log in a surviving data directory. */
export interface SurvivingLog {
  /** The last entry. Its index is zero if the log has never had one. */
  readonly last: LogPosition;
  /** The highest index that is known to be committed. */
  readonly commit: number;
  /** The last compacted entry, followed by the first retained entry of each term. */
  readonly termStarts: readonly [LogPosition, ...LogPosition[]];
  /** The latest membership configuration, whether or not it is committed. */
  readonly conf: GroupConf;
  /**
   * The configurations that the log still has, oldest first. Empty after its loss; `conf` then has only the local node.
   */
  readonly confs: readonly GroupConf[];
}

export function survivingLogOf(groupState: GroupRecovery, nodeId: number): SurvivingLog {
  const { compactedIndex, compactedTerm, lastIndex, termRuns, confRecords } = groupState;
  const termStarts: [LogPosition, ...LogPosition[]] = [{ term: compactedTerm, index: compactedIndex }];
  for (let i = 0; i < termRuns.length; i += 2) termStarts.push({ index: termRuns[i] ?? 0, term: termRuns[i + 1] ?? 0 });
  // `confRecords` are the configuration entries in the log, and `groupState.conf` is the configuration that precedes
  // them.
  const encodedConfs = [groupState.conf, ...confRecords.map(({ conf }) => conf)];
  const confs = encodedConfs.flatMap((conf) => (conf?.length ? [decodeGroupConf(conf)] : []));
  return {
    last: { term: termRuns.at(-1) ?? compactedTerm, index: lastIndex },
    commit: Math.min(Math.max(groupState.commit, groupState.appliedIndex, compactedIndex), lastIndex),
    termStarts,
    conf: confs.at(-1) ?? initialConf([nodeId]),
    confs,
  };
}

/** Returns a positive number if `a` is more up to date than `b`, as Raft defines it. Both must be of one group. */
export function comparePositions(a: LogPosition, b: LogPosition): number {
  return a.term - b.term || a.index - b.index;
}

/**
 * Returns a positive number if `a` is newer than `b`. `logs` are all logs of their group.
 *
 * A higher last term is not enough, because it can belong to an entry that was replaced (figure 8 of the Raft paper).
 */
export function compareLogs(a: SurvivingLog, b: SurvivingLog, logs: readonly SurvivingLog[]): number {
  return Number(isComplete(a, logs)) - Number(isComplete(b, logs)) || comparePositions(a.last, b.last);
}

/** Returns whether `log` has every entry that any of its group's `logs` knows to be committed. */
export function isComplete(log: SurvivingLog, logs: readonly SurvivingLog[]): boolean {
  return !logs.some((other) => lacksCommitted(log, other));
}

/** Returns whether `log` provably lacks an entry that `other`, a log of the same group, knows to be committed. */
export function lacksCommitted(log: SurvivingLog, other: SurvivingLog): boolean {
  if (log.last.index < other.commit) return true;
  const [compacted] = log.termStarts;
  const committedTerm = termAt(other, other.commit);
  // The terms of compacted entries are unknown, but terms never decrease along a log.
  return other.commit < compacted.index ? compacted.term < committedTerm : termAt(log, other.commit) !== committedTerm;
}

function termAt({ termStarts }: SurvivingLog, index: number): number {
  return termStarts.findLast((start) => start.index <= index)?.term ?? 0;
}
