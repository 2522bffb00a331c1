// How a replica in any role treats a message whose term differs from its own (Raft paper, §5.1).
import { voteReply } from './candidate.js';
import type { Message, ReplicaId } from './messages.js';

/**
 * Returns whether `m.term` is a term that the candidate has not entered yet, which the receiver must not adopt. That
 * applies to pre-vote requests and grants. A pre-vote rejection carries the voter's actual term.
 */
export function hasProspectiveTerm(m: Message): boolean {
  return m.type === 'preVote' || (m.type === 'preVoteReply' && m.granted);
}

/** Returns the leader of `m.term` if the message type identifies it, and zero otherwise. */
export function leaderImpliedBy(m: Message): ReplicaId {
  return m.type === 'append' || m.type === 'heartbeat' || m.type === 'snapshot' ? m.from : 0;
}

/**
 * Returns the rejection for a message from an earlier term. It carries `term`, so that a stale leader or candidate
 * steps down. Returns null if the message needs no reply.
 */
export function replyToStaleTerm(m: Message, term: number): Message | null {
  switch (m.type) {
    case 'preVote':
    case 'vote':
      return voteReply(m, term, /* granted */ false);
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      return {
        type: 'appendReply',
        from: m.to,
        to: m.from,
        term,
        // Zero matches no session, so the receiver uses only the reply's term, not the fields below. Echoing
        // `m.session` would be unsafe: the sender of `m` may lead the current term too, and session numbers restart in
        // each term.
        session: 0,
        granted: false,
        prevIndex: 0,
        hintIndex: 0,
        hintTerm: 0,
        health: 'healthy',
      };
    default:
      return null;
  }
}
