import type { Message } from '../../../ts/raft/messages.js';
import type { WalSubmission } from '../disk-image.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A simulator invariant: a replica votes for at most one candidate per term, even across restarts and replaced disks. A
 * vote for itself counts too. A vote, a vote request or a leader's message is sent only after the corresponding term
 * and vote are durable.
 *
 * Source: Ongaro & Ousterhout 2014, §5.2 and figure 2; the issue camunda/zeebe#5356; openraft commit `ee460f37`; safety
 * rule 1 (a node sends a term only once it is durable) in docs/internals/safety-rules.md.
 */
export class OneVote implements Invariant {
  readonly #context: GroupContext;
  readonly #votes = new Map<string, number>(); // Maps "<voter id>/<term>" to the candidate's id.

  constructor(context: GroupContext) {
    this.#context = context;
  }

  /**
   * Checks that a WAL write does not lower the durable term. `image` is the simulator's model of the replica's disk.
   */
  onSubmit(replica: TrackedReplica, { hardState }: WalSubmission): void {
    const durable = replica.image.durableHardState;
    if (hardState === null || hardState.term >= durable.term) return;
    this.#context.fail(
      'OneVote',
      `replica ${replica.id} writes term ${hardState.term} after term ${durable.term} was durable`,
    );
  }

  onSend(from: TrackedReplica, message: Message): void {
    // A pre-vote and its grant carry the term of a future election, which no replica has entered yet.
    if (message.type === 'preVote' || (message.type === 'preVoteReply' && message.granted)) return;
    const { term, vote } = from.image.durableHardState;
    if (term < message.term)
      this.#context.fail(
        'OneVote',
        `replica ${from.id} sends ${message.type} in term ${message.term}, but its durable term is ${term}`,
      );
    const isVoteGrant = message.type === 'voteReply' && message.granted;
    if (!isVoteGrant && message.type !== 'vote' && message.type !== 'append' && message.type !== 'heartbeat') return;
    // A vote request, an append or a heartbeat implies that the sender voted for itself.
    const candidate = isVoteGrant ? message.to : from.id;
    if (term === message.term && vote !== candidate)
      this.#context.fail(
        'OneVote',
        `replica ${from.id} sends ${message.type} in term ${message.term}, but its durable vote is for ${vote}`,
      );
    const key = `${from.id}/${message.term}`;
    const earlierVote = this.#votes.get(key);
    if (earlierVote === undefined) this.#votes.set(key, candidate);
    else if (earlierVote !== candidate)
      this.#context.fail(
        'OneVote',
        `replica ${from.id} votes for both ${earlierVote} and ${candidate} in term ${message.term}`,
      );
  }
}
