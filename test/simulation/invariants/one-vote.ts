import type { Message } from '../../../ts/raft/messages.js';
import type { Submission } from '../disk-image.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A replica votes for at most one candidate per term, including itself, across all restarts and disks. A vote, a vote
 * request or a leader's message is sent only after the corresponding term and vote are durable.
 *
 * Source: Ongaro & Ousterhout 2014, §5.2 and figure 2; camunda/zeebe#5356, openraft `ee460f37`; safety rule 1 (a term
 *         is asserted only once it is durable) in docs/design-safety.md.
 */
export class OneVote implements Invariant {
  readonly #world: World;
  readonly #votes = new Map<string, number>(); // `voter/term` to candidate

  constructor(world: World) {
    this.#world = world;
  }

  onSubmit(holding: Holding, { hard }: Submission): void {
    const before = holding.image.durableHard;
    if (hard === null || hard.term >= before.term) return;
    this.#world.fail('OneVote', `replica ${holding.id} writes term ${hard.term} after term ${before.term} was durable`);
  }

  onSend(from: Holding, m: Message): void {
    if (m.type === 'preVote' || (m.type === 'preVoteReply' && m.granted)) return;
    const { term, vote } = from.image.durableHard;
    if (term < m.term)
      this.#world.fail('OneVote', `replica ${from.id} sends ${m.type} in term ${m.term}, but its durable term is ${term}`);
    const grants = m.type === 'voteReply' && m.granted;
    if (!grants && m.type !== 'vote' && m.type !== 'append' && m.type !== 'heartbeat') return;
    const candidate = grants ? m.to : from.id;
    if (term === m.term && vote !== candidate)
      this.#world.fail('OneVote', `replica ${from.id} sends ${m.type} in term ${m.term}, but its durable vote is for ${vote}`);
    const key = `${from.id}/${m.term}`;
    const known = this.#votes.get(key);
    if (known === undefined) this.#votes.set(key, candidate);
    else if (known !== candidate)
      this.#world.fail('OneVote', `replica ${from.id} votes for both ${known} and ${candidate} in term ${m.term}`);
  }
}
