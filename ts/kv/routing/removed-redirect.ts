import type { ReplicaId } from '../../raft/messages.js';

/** The redirect target changes this often, so that clients do not get stuck on an unreachable member. */
const ROTATION_MS = 250;

/**
 * Chooses the member to which a removed node redirects its clients. A removed node no longer learns the leader, so it
 * rotates through the members.
 */
export class RemovedNodeRedirect {
  #startedAt = Number.NEGATIVE_INFINITY;

  /**
   * @param transferee - The node to which this node transferred leadership, which is tried first. Zero if there is
   *   none.
   */
  currentTarget(now: number, members: readonly ReplicaId[], transferee: ReplicaId): ReplicaId {
    if (this.#startedAt === Number.NEGATIVE_INFINITY) this.#startedAt = now;
    const others = members.filter((id) => id !== transferee);
    // The lengths are equal if the transferee is not among the members.
    const order = others.length === members.length ? others : [transferee, ...others];
    return order[Math.floor((now - this.#startedAt) / ROTATION_MS) % order.length] ?? 0;
  }
}
