import type { GroupRecovery } from '../storage/index.js';

/**
 * Returns the startup state of a group that this data directory has never stored: an empty log and state machine. It
 * has the same form as the state that the storage engine recovers from disk for other groups.
 */
export function emptyRecovery(group: number): GroupRecovery {
  const zeros = { term: 0, vote: 0, commit: 0, compactedIndex: 0, compactedTerm: 0, lastIndex: 0, lastTime: 0 };
  const applied = { appliedIndex: 0, appliedTerm: 0, appliedRevision: 0, flushedIndex: 0 };
  // `termRuns` and `sizes` describe the terms and sizes of the log's entries, and `confRecords` its configuration
  // entries.
  const emptyLog = { termRuns: new Float64Array(0), sizes: new Uint32Array(0), confIndex: 0, confRecords: [] };
  return { group, ...zeros, ...applied, ...emptyLog, nextRevision: 0 };
}
