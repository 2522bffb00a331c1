import type { InitialState } from '../raft/config.js';
import type { GroupRecovery } from '../storage/index.js';

/**
 * Returns the state with which a replica's Raft core starts.
 * @param recovery - The state that was read from disk at startup.
 * @param confs - The membership configurations in the log, with their indexes.
 */
export function initialRaftState(recovery: GroupRecovery, confs: InitialState['confs']): InitialState {
  return {
    hardState: { term: recovery.term, vote: recovery.vote, commit: recovery.commit },
    compactedIndex: recovery.compactedIndex,
    compactedTerm: recovery.compactedTerm,
    termRuns: toTermRunPairs(recovery.termRuns),
    sizes: recovery.sizes,
    confs,
    // After a store was discarded, the recovered applied index is zero, but the core's must not precede the log.
    appliedIndex: Math.max(recovery.appliedIndex, recovery.compactedIndex),
  };
}

/** Converts the flat `termRuns` array into one `[first index, term]` pair for each term in the log. */
function toTermRunPairs(flat: Float64Array): [number, number][] {
  const pairs: [number, number][] = [];
  for (let i = 0; i + 1 < flat.length; i += 2) pairs.push([flat[i] ?? 0, flat[i + 1] ?? 0]);
  return pairs;
}

/**
 * Returns the startup state of a group that this data directory has never stored: an empty log and state machine. It
 * has the same form as the state that the storage engine recovers from disk for other groups.
 */
export function emptyRecovery(group: number): GroupRecovery {
  return {
    group,
    term: 0,
    vote: 0,
    commit: 0,
    compactedIndex: 0,
    compactedTerm: 0,
    lastIndex: 0,
    lastTime: 0,
    appliedIndex: 0,
    appliedRevision: 0,
    flushedIndex: 0,
    termRuns: new Float64Array(0),
    sizes: new Uint32Array(0),
    confIndex: 0,
    confRecords: [],
    nextRevision: 0,
  };
}
