import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import type { PendingRequest } from '../pending-request.js';

// SAFETY: a deposed leader finds that a requested change is already in effect, but its successor has undone it.
// Claim:   a change is acknowledged only by a leader that had no successor when the request arrived.
// Why:     after the arrival, a quorum has either accepted an entry of this leader or confirmed its leadership. That
//          quorum overlaps with the one that elects a successor.
// Tested:  test/unit/kv/admin-changes.test.ts
/**
 * Call this when an administrator's change arrives at the leader of the meta group. The returned function calls
 * `acknowledge` once that leadership is confirmed, or else sends the caller to the next leader.
 */
export function beginLeadershipCheck(
  metaReplica: Pick<ReplicaHandle, 'term' | 'lastIndex' | 'commitIndex' | 'confirmLeadership'>,
  pending: PendingRequest,
): (acknowledge: () => void) => void {
  const { term, lastIndex } = metaReplica;
  return (acknowledge) => {
    if (metaReplica.term !== term) pending.rejectNotLeader();
    else if (metaReplica.commitIndex > lastIndex) acknowledge();
    else metaReplica.confirmLeadership((isConfirmed) => (isConfirmed ? acknowledge() : pending.rejectNotLeader()));
  };
}
