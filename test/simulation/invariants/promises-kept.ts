import type { Message } from '../../../ts/raft/messages.js';
import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

/**
 * A follower acknowledges an index only when the entry is durable and matches the log of that term's leader.
 *
 * Source: Ongaro & Ousterhout 2014, figure 2; openraft `ee460f37`, etcd-io/raft async_storage_writes_append_aba_race;
 *         safety rule 2 (acknowledge only durable, matching entries) in docs/design-safety.md.
 */
export class PromisesKept implements Invariant {
  readonly #world: World;

  constructor(world: World) {
    this.#world = world;
  }

  onSend(from: Holding, m: Message): void {
    if (m.type !== 'heartbeatReply' && !(m.type === 'appendReply' && m.granted)) return;
    if (m.index === 0) return;
    const held = from.image.durable[m.index - 1];
    const told = `${m.type} from ${from.id} to ${m.to} in term ${m.term} acknowledges entry ${m.index}`;
    if (held === undefined) {
      this.#world.fail('PromisesKept', `${told}, but the durable log ends at ${from.image.durable.length}`);
      return;
    }
    const leader = this.#world.holdings.find(({ id, isGone }) => id === m.to && !isGone);
    if (leader?.raft?.role !== 'leader' || leader.raft.term !== m.term) return;
    const theirs = leader.raft.termAt(m.index) || leader.image.log[m.index - 1]?.term;
    if (theirs !== held.term)
      this.#world.fail('PromisesKept', `${told} of term ${held.term}, but the leader's entry has term ${theirs ?? 'none'}`);
  }
}
