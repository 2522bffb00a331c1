import { EraftError } from '../../base/errors.js';
import type { ReplicaHandle } from '../../multiraft/replica-handle.js';
import type { PendingRequest } from '../pending-request.js';

// SAFETY: a deposed leader finds that a change is already in effect, or invalid, but its successor has altered that.
// Claim:   the responder sends a final answer only if its leader had no successor when the request arrived.
// Why:     after the arrival, a quorum has either accepted an entry of this leader or confirmed its leadership. That
//          quorum overlaps with the one that elects a successor.
// Tested:  test/unit/kv/admin-changes.test.ts
/**
 * Call this when an administrator's change arrives at the leader of the meta group. The returned function sends a reply
 * frame or an error once that leadership is confirmed, or else sends the caller to the next leader. A retryable error
 * is not final, and is sent at once. A completed removal needs no responder, because no successor can undo it.
 */
export function createLeaderResponder(
  metaReplica: Pick<ReplicaHandle, 'term' | 'lastIndex' | 'commitIndex' | 'confirmLeadership'>,
  pending: PendingRequest,
): (response: Uint8Array | EraftError) => void {
  const { term, lastIndex } = metaReplica;
  return (response) => {
    const send = (): void => (EraftError.is(response) ? pending.reject(response) : pending.reply(response));
    if (EraftError.is(response) && response.retryable) send();
    else if (metaReplica.term !== term) pending.rejectNotLeader();
    else if (metaReplica.commitIndex > lastIndex) send();
    else metaReplica.confirmLeadership((isConfirmed) => (isConfirmed ? send() : pending.rejectNotLeader()));
  };
}
