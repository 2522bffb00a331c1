import { EMPTY } from './messages.js';
import type { ReadState } from './ready.js';

interface ReadRound {
  readonly round: number;
  readonly index: number;
  readonly contexts: readonly number[];
}

/**
 * The linearizable reads that are waiting for ReadIndex confirmation (Raft thesis, §6.4). Reads are confirmed in
 * numbered rounds: the leader puts the round number into its messages, and followers echo it. Once a quorum has done
 * so, the round's reads can be served at the commit index from the start of that round.
 *
 * All reads of one event-loop turn share a round. Round numbers are not reused, even in later terms, so a delayed reply
 * cannot confirm a newer round. Each read is identified by a `context`, a number that the caller chooses.
 */
export class ReadIndexQueue {
  #round = 0;
  #queued: number[] = [];
  #pendingRounds: ReadRound[] = []; // Oldest first.
  #confirmed: ReadState[] = [];
  #lost: number[] = [];

  /** The latest round number. Every append, heartbeat and snapshot message carries it. */
  get round(): number {
    return this.#round;
  }

  /** Whether any reads are waiting for a round to start. */
  get hasQueued(): boolean {
    return this.#queued.length > 0;
  }

  /** Whether a round is waiting for a quorum. */
  get hasPendingRound(): boolean {
    return this.#pendingRounds.length > 0;
  }

  /** Whether there are confirmed or lost reads for the next Ready. */
  get hasResults(): boolean {
    return this.#confirmed.length > 0 || this.#lost.length > 0;
  }

  enqueue(context: number): void {
    this.#queued.push(context);
  }

  /** Starts a round for all queued reads, with `index` as their read index. */
  startRound(index: number): void {
    if (this.#queued.length === 0) return;
    this.#round += 1;
    this.#pendingRounds.push({ round: this.#round, index, contexts: this.#queued });
    this.#queued = [];
  }

  /** Records that a quorum has echoed `round`, which also confirms all earlier rounds. */
  confirm(round: number): void {
    let count = 0;
    for (const pending of this.#pendingRounds) {
      if (pending.round > round) break;
      for (const context of pending.contexts) this.#confirmed.push({ context, index: pending.index });
      count += 1;
    }
    if (count > 0) this.#pendingRounds.splice(0, count);
  }

  /** Marks all unconfirmed reads as lost. Called when the replica stops being the leader. */
  abortAll(): void {
    for (const pending of this.#pendingRounds) this.#lost.push(...pending.contexts);
    this.#lost.push(...this.#queued);
    // Confirmed reads remain valid, because this replica was the leader when the quorum confirmed them.
    this.#pendingRounds = [];
    this.#queued = [];
  }

  takeConfirmed(): readonly ReadState[] {
    if (this.#confirmed.length === 0) return EMPTY;
    const confirmed = this.#confirmed;
    this.#confirmed = [];
    return confirmed;
  }

  takeLost(): readonly number[] {
    if (this.#lost.length === 0) return EMPTY;
    const lost = this.#lost;
    this.#lost = [];
    return lost;
  }
}
