import type { Message } from '../../../ts/raft/messages.js';
import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

/**
 * A follower acknowledges an index only when the entry is durable and matches the log of that term's leader. `image` is
 * the simulator's model of a replica's disk: `image.log` has all written entries and `image.durable` the synced ones,
 * each with entry `index` at `index - 1`.
 *
 * Source: Ongaro & Ousterhout 2014, figure 2; safety rule 2 (acknowledge only durable, matching entries) in
 *         docs/internals/safety-rules.md. For such bugs see openraft commit `ee460f37` and the etcd-io/raft test
 *         async_storage_writes_append_aba_race.
 */
export class AckIsDurable implements Invariant {
  readonly #context: GroupContext;

  constructor(context: GroupContext) {
    this.#context = context;
  }

  onSend(from: TrackedReplica, message: Message): void {
    // A heartbeat reply also acknowledges an index. `granted` means that an append was accepted.
    if (message.type !== 'heartbeatReply' && !(message.type === 'appendReply' && message.granted)) return;
    if (message.index === 0) return;
    const durableEntry = from.image.durable[message.index - 1];
    const description = `${message.type} from ${from.id} to ${message.to} in term ${message.term} acknowledges entry ${message.index}`;
    if (durableEntry === undefined) {
      this.#context.fail('AckIsDurable', `${description}, but the durable log ends at ${from.image.durable.length}`);
      return;
    }
    const leader = this.#context.replicas.find(({ id, isRemoved }) => id === message.to && !isRemoved);
    if (leader?.raft?.role !== 'leader' || leader.raft.term !== message.term) return;
    // termAt() is 0 for a compacted entry, which the image still has.
    const leaderTerm = leader.raft.termAt(message.index) || leader.image.log[message.index - 1]?.term;
    if (leaderTerm !== durableEntry.term)
      this.#context.fail(
        'AckIsDurable',
        `${description} of term ${durableEntry.term}, but the leader's entry has term ${leaderTerm ?? 'none'}`,
      );
  }
}
