import type { Configuration } from './configuration.js';
import type { Message, ReplicaId, VoteReply, VoteRequest } from './messages.js';
import type { VoteResult } from './quorum.js';
import type { RaftLog } from './raft-log.js';

/** The responses to one round of vote requests. Only a voter's first response counts. */
export class VoteTally {
  readonly #conf: Configuration;
  readonly #votes = new Map<ReplicaId, boolean>();

  constructor(conf: Configuration) {
    this.#conf = conf;
  }

  record(voter: ReplicaId, granted: boolean): void {
    if (!this.#votes.has(voter)) this.#votes.set(voter, granted);
  }

  get result(): VoteResult {
    return this.#conf.voteResult((id) => this.#votes.get(id));
  }
}

/** Returns a vote request for every voter except `from`, in ascending order of id. */
export function voteRequests(
  type: VoteRequest['type'],
  log: RaftLog,
  from: ReplicaId,
  term: number,
  isTransfer: boolean,
): VoteRequest[] {
  const others = log.confs.current.allVoters.filter((id) => id !== from);
  return others.map((to) => ({ type, from, to, term, index: log.last, logTerm: log.lastTerm, isTransfer }));
}

export function voteReply(m: VoteRequest, term: number, granted: boolean): VoteReply {
  return { type: m.type === 'vote' ? 'voteReply' : 'preVoteReply', from: m.to, to: m.from, term, granted };
}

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
      return voteReply(m, term, false);
    case 'append':
    case 'heartbeat':
    case 'snapshot':
      return {
        type: 'appendReply',
        from: m.to,
        to: m.from,
        term,
        // The session is a number that a leader sends to each follower, and it ignores replies that do not echo it.
        // Zero matches no session, so the receiver uses only the reply's term, not the fields below. Echoing
        // `m.session` would be unsafe: the sender of `m` may lead the current term too, and session numbers restart in
        // each term.
        session: 0,
        granted: false,
        index: 0,
        hintIndex: 0,
        hintTerm: 0,
        round: 0,
        health: 'healthy',
      };
    default:
      return null;
  }
}
