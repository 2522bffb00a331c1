import type { Append, LeaderMessage } from './messages.js';
import type { RaftLog } from './raft-log.js';

/** The highest plausible log index. Reaching it would take 35 years at a million entries per second. */
const INDEX_MAX = 2 ** 50;

// SAFETY: an impostor or a defective peer can send messages that no correct Raft replica would send.
// Claim:   such a message never triggers an assertion, so it cannot stop this replica.
// Why:     every condition that the handlers assert about a message is checked first, against the same log, and the
//          multi-Raft layer steps only messages that pass. The assertions then catch only local bugs.
// Assumes: the entries of an append are consecutive, and their terms neither decrease nor exceed the sender's term
//          (ts/multiraft/log/inbound.ts).
// Tested:  test/raft/validate.test.ts, with arbitrary messages in arbitrary states; random.test.ts, where no valid
//          message may be rejected.
//
// This is not Byzantine fault tolerance. A false message that is consistent with the local state is accepted, so an
// attacker who can authenticate as a member can still break Raft's guarantees.

/**
 * Returns a description of how a leader's message contradicts the local log, or '' if it does not.
 *
 * @param matchIndex - The index up to which the log is known to match this leader's.
 */
export function validateLeaderMessage(m: LeaderMessage, log: RaftLog, matchIndex: number): string {
  if (m.type === 'heartbeat') return '';
  if (m.index > INDEX_MAX) return `entry index ${m.index} exceeds the limit of 2^50`;
  if (m.logTerm > m.term)
    return `entry ${m.index} has term ${m.logTerm}, which is higher than the message's term ${m.term}`;
  // Up to `matchIndex`, both logs must be identical. After the commit index, no entry may have a lower term than the
  // last committed entry.
  // If there is nothing to compare with, the message's own term is used, which passes the check.
  const localTerm = m.index <= matchIndex && log.hasTermAt(m.index) ? log.termAt(m.index) : m.logTerm;
  if (localTerm !== m.logTerm) return describeConflict(m.index, m.logTerm, localTerm);
  const committedTerm = log.termAt(log.commit);
  if (m.index > log.commit && m.logTerm < committedTerm) return describeConflict(m.index, m.logTerm, committedTerm);
  return m.type === 'append' ? validateEntries(m, log, matchIndex) : '';
}

function validateEntries({ index, entries }: Append, log: RaftLog, matchIndex: number): string {
  if (index >= matchIndex) return ''; // The usual case: only resent entries overlap the matched prefix.
  for (const entry of entries) {
    if (entry.index > matchIndex) break;
    if (!log.hasTermAt(entry.index)) continue;
    const term = log.termAt(entry.index);
    if (term !== entry.term) return describeConflict(entry.index, entry.term, term);
  }
  return '';
}

function describeConflict(index: number, messageTerm: number, localTerm: number): string {
  return `entry ${index} has term ${messageTerm}, which conflicts with term ${localTerm} in the local log`;
}
