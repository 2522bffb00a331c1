import type { ConfState } from '../raft/messages.js';
import { RaftNode } from '../raft/raft-node.js';
import type { SnapshotPosition } from '../raft/ready.js';
import type { GroupRecovery } from '../storage/index.js';
import type { RaftDriverOptions } from './raft-driver-options.js';
import { recordBytes } from './log/staging.js';

/**
 * Creates a replica's Raft core from its recovered log and state machine.
 * @param confs - The configurations in the log, with their indexes.
 */
export function restoreRaftNode(
  options: RaftDriverOptions,
  recovery: GroupRecovery,
  confs: readonly (readonly [index: number, conf: ConfState])[],
  isThrifty: () => boolean,
): RaftNode {
  const { limits, membership, tickMs } = options;
  return new RaftNode(
    {
      id: membership.id,
      electionTicks: options.electionTicks,
      heartbeatTicks: options.heartbeatTicks,
      electionJitter: options.electionJitter,
      inflightMessagesMax: limits.inflightMessagesMax,
      inflightBytesMax: limits.inflightBytesMax,
      appendBytesMax: limits.appendBytesMax,
      uncommittedBytesMax: limits.uncommittedBytesMax,
      catchUpBytesMax: limits.maxLogBytes < 0 ? Number.MAX_SAFE_INTEGER : limits.maxLogBytes,
      catchUpBytesPerTick: Math.max(1, Math.floor((limits.catchUpBytesPerSecondMax * tickMs) / 1_000)),
      laggingGroupCount: options.catchUpGroups,
      isThrifty,
      needsInitialState: options.needsState,
      noopEntryBytes: recordBytes(membership.noopPayload.length),
    },
    {
      hardState: { term: recovery.term, vote: recovery.vote, commit: recovery.commit },
      compactedIndex: recovery.compactedIndex,
      compactedTerm: recovery.compactedTerm,
      termRuns: toPairs(recovery.termRuns),
      sizes: recovery.sizes,
      confs,
      appliedIndex: recovery.appliedIndex,
    },
  );
}

// SAFETY: the persisted commit index lags, so a local snapshot may cover later entries.
// Claim:   the raised commit index covers only committed entries.
// Why:     a snapshot contains only committed entries, and a log that has its last entry also has all earlier ones (Log
//          Matching).
// Tested:  test/kv/snapshots.test.ts
/**
 * Raises the recovered commit index to that of the latest snapshot, so that this replica can send the snapshot as
 * leader. It may have to: if a follower needs a snapshot before a quorum has the log, no newer one can be created.
 * @param snapshot - The latest local snapshot, or null if there is none.
 */
export function raiseCommitToSnapshot(recovery: GroupRecovery, snapshot: SnapshotPosition | null): GroupRecovery {
  if (snapshot === null || snapshot.index <= recovery.commit || snapshot.index > recovery.lastIndex) return recovery;
  const run = toPairs(recovery.termRuns).findLast(([first]) => first <= snapshot.index);
  return run?.[1] === snapshot.term ? { ...recovery, commit: snapshot.index } : recovery;
}

function toPairs(flat: Float64Array): [number, number][] {
  const out: [number, number][] = [];
  for (let i = 0; i + 1 < flat.length; i += 2) out.push([flat[i] ?? 0, flat[i + 1] ?? 0]);
  return out;
}
