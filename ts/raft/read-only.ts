import type { ReadState } from './ready.js';

interface Round {
  readonly round: number;
  readonly index: number;
  readonly contexts: readonly number[];
}

const NONE: readonly never[] = Object.freeze([]);

/**
 * The linearizable reads that are waiting for ReadIndex confirmation (Raft thesis, §6.4). If a quorum confirms the
 * leader after a read was requested, the read can be served at the commit index from the start of that round.
 *
 * All reads of one turn share a round. Round numbers are not reused, even in later terms, so a delayed reply cannot
 * confirm a newer round.
 */
export class ReadOnly {
  #round = 0;
  #asked: number[] = [];
  #open: Round[] = []; // Oldest first.
  #answered: ReadState[] = [];
  #lost: number[] = [];

  /** The latest round number. Every append, heartbeat and snapshot message carries it. */
  get round(): number {
    return this.#round;
  }

  /** Whether any reads are waiting for a round to start. */
  get asking(): boolean {
    return this.#asked.length > 0;
  }

  /** Whether a round is waiting for a quorum. */
  get isOpen(): boolean {
    return this.#open.length > 0;
  }

  /** Whether there are confirmed or lost reads for the next Ready. */
  get concluded(): boolean {
    return this.#answered.length > 0 || this.#lost.length > 0;
  }

  ask(context: number): void {
    this.#asked.push(context);
  }

  /** Starts a round for all queued reads, with `index` as their read index. */
  open(index: number): void {
    if (this.#asked.length === 0) return;
    this.#round += 1;
    this.#open.push({ round: this.#round, index, contexts: this.#asked });
    this.#asked = [];
  }

  /**
   * Records that a quorum has echoed `round`, which also confirms all earlier rounds. Returns whether any read was
   * confirmed.
   */
  confirm(round: number): boolean {
    let count = 0;
    for (const open of this.#open) {
      if (open.round > round) break;
      for (const context of open.contexts) this.#answered.push({ context, index: open.index });
      count += 1;
    }
    if (count > 0) this.#open.splice(0, count);
    return count > 0;
  }

  /** Marks all unconfirmed reads as lost. Called when the replica stops being the leader. */
  lose(): void {
    for (const open of this.#open) this.#lost.push(...open.contexts);
    this.#lost.push(...this.#asked);
    // Confirmed reads remain valid, because this replica was the leader when the quorum confirmed them.
    this.#open = [];
    this.#asked = [];
  }

  takeAnswered(): readonly ReadState[] {
    if (this.#answered.length === 0) return NONE;
    const answered = this.#answered;
    this.#answered = [];
    return answered;
  }

  takeLost(): readonly number[] {
    if (this.#lost.length === 0) return NONE;
    const lost = this.#lost;
    this.#lost = [];
    return lost;
  }
}
