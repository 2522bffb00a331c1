/** A replica that has proposed an entry in the current batch. */
export interface Traveller {
  /** True if the replica leads and its last entry is neither durable locally nor committed. */
  readonly isUnderWay: boolean;
}

/**
 * Group commit across Raft groups. Tracks the batch of entries that a node's replicas proposed in one turn.
 *
 * All groups share one WAL. An entry proposed right after the batch would only queue behind it, and would cost each
 * peer another message, write and response. Commands of all groups therefore accumulate while the batch is in flight,
 * and are then proposed together.
 */
export class Convoy {
  #travellers: Traveller[] = [];
  #isUnderWay = false;

  /** Whether a batch was in flight at the start of this turn. */
  get isUnderWay(): boolean {
    return this.#isUnderWay;
  }

  /**
   * Called at the start of each turn. The batch ends as soon as one group's entry is durable or committed, so a group
   * with a slow quorum cannot delay the others.
   */
  look(): void {
    if (this.#travellers.length === 0) return;
    this.#isUnderWay = this.#travellers.every((traveller) => traveller.isUnderWay);
    if (!this.#isUnderWay) this.#travellers = [];
  }

  join(traveller: Traveller): void {
    this.#travellers.push(traveller);
  }

  /** Called on each tick, so that a stalled disk does not delay groups that can commit without it. */
  disband(): void {
    this.#travellers = [];
    this.#isUnderWay = false;
  }
}
