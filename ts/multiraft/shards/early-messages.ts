import type { Clock } from '../../base/clock.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Message, VoteRequest } from '../../raft/messages.js';

const VOTE_TTL_MS = 2_000;
/**
 * The number of groups for which messages are remembered. When a map reaches this size it is cleared, which is safe,
 * because Raft retries.
 */
const GROUPS_MAX = 4_096;
const VOTES_MAX = 8; // per group; only each candidate's latest vote and pre-vote requests are kept

interface BufferedVote {
  readonly vote: VoteRequest;
  readonly receivedAt: number;
}

/**
 * Handles messages that arrive before their replica exists. That happens because a shard split creates a new group, and
 * nodes apply the split at different times. Vote requests are buffered, which Raft sees as network delay. A leader's
 * messages are dropped, but its node is remembered, so that it can be asked to resend once the replica exists.
 */
export class EarlyMessages {
  readonly #clock: Clock;
  readonly #votesByGroup = new Map<number, BufferedVote[]>();
  readonly #leaderNodeByGroup = new Map<number, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  bufferVote(groupId: number, vote: VoteRequest): void {
    const now = this.#clock.now();
    if (this.#votesByGroup.size >= GROUPS_MAX) this.#votesByGroup.clear();
    const others = (this.#votesByGroup.get(groupId) ?? []).filter(
      ({ vote: { from, type } }) => from !== vote.from || type !== vote.type,
    );
    this.#votesByGroup.set(groupId, [...others, { vote, receivedAt: now }].slice(-VOTES_MAX));
  }

  recordDroppedLeaderMessage(groupId: number, { from }: Message): void {
    if (this.#leaderNodeByGroup.size >= GROUPS_MAX) this.#leaderNodeByGroup.clear();
    this.#leaderNodeByGroup.set(groupId, nodeOf(from));
  }

  /** Removes and returns the unexpired vote requests for a group whose replica now exists. */
  takeVotes(groupId: number): readonly VoteRequest[] {
    const buffered = this.#votesByGroup.get(groupId) ?? [];
    this.#votesByGroup.delete(groupId);
    const now = this.#clock.now();
    return buffered.filter(({ receivedAt }) => now - receivedAt <= VOTE_TTL_MS).map(({ vote }) => vote);
  }

  /** Removes and returns the id of the node whose leader messages were dropped, if any. */
  takeLeader(groupId: number): number | undefined {
    const node = this.#leaderNodeByGroup.get(groupId);
    this.#leaderNodeByGroup.delete(groupId);
    return node;
  }
}
