import type { InitialState } from '../raft/config.js';
import type { SnapshotPosition } from '../raft/ready.js';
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
    // The applied index is zero if the state was lost with a damaged store.
    appliedIndex: Math.max(recovery.appliedIndex, recovery.compactedIndex),
  };
}

// SAFETY: raising the commit index to a local snapshot's index.
// Claim:   the raised commit index covers only committed entries.
// Why:     a snapshot contains only committed entries. If the log has the snapshot's last entry, all earlier entries
//          of the log are those of the snapshot too (Raft's Log Matching property).
// Tested:  test/sim/kv/snapshots.test.ts
/**
 * Raises the recovered commit index, which is persisted lazily, to the index of the latest snapshot. A leader can send
 * a snapshot only if it knows its index to be committed. Without this step a group could deadlock: a follower waits for
 * that snapshot, while the commit index cannot advance without that follower's acknowledgement.
 * @param snapshot - The latest local snapshot, or null if there is none.
 */
export function raiseCommitToSnapshot(recovery: GroupRecovery, snapshot: SnapshotPosition | null): GroupRecovery {
  if (snapshot === null || snapshot.index <= recovery.commit || snapshot.index > recovery.lastIndex) return recovery;
  // Check that the log's entry at the snapshot's index has the snapshot's term.
  const termRun = toTermRunPairs(recovery.termRuns).findLast(([first]) => first <= snapshot.index);
  return termRun?.[1] === snapshot.term ? { ...recovery, commit: snapshot.index } : recovery;
}

/**
 * Converts the flat `termRuns` array into `[first index, term]` pairs. Each describes a *run*: the consecutive log
 * entries of one term.
 */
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
  const zeros = { term: 0, vote: 0, commit: 0, compactedIndex: 0, compactedTerm: 0, lastIndex: 0, lastTime: 0 };
  const applied = { appliedIndex: 0, appliedTerm: 0, appliedRevision: 0, flushedIndex: 0 };
  const emptyLog = { termRuns: new Float64Array(0), sizes: new Uint32Array(0), confIndex: 0, confRecords: [] };
  return { group, ...zeros, ...applied, ...emptyLog, nextRevision: 0 };
}
