import type { ReplicaId } from '../../raft/messages.js';

/** The redirect target changes this often, so that clients do not get stuck on an unreachable member. */
const TURN_MS = 250;

/**
 * Chooses the member to which a removed node redirects its clients. A removed node no longer learns the leader, so it
 * rotates through the members.
 */
export class Farewell {
  #since = Number.NEGATIVE_INFINITY;

  /**
   * @param transferee - The node to which this node transferred leadership, which is tried first. Zero if there is
   *   none.
   */
  next(now: number, members: readonly ReplicaId[], heir: ReplicaId): ReplicaId {
    if (this.#since === Number.NEGATIVE_INFINITY) this.#since = now;
    const others = members.filter((id) => id !== heir);
    const order = others.length === members.length ? others : [heir, ...others];
    return order[Math.floor((now - this.#since) / TURN_MS) % order.length] ?? 0;
  }
}
