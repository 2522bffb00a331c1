import { invariant } from './invariant.js';
import type { ReplicaId } from './messages.js';

export type VoteResult = 'won' | 'lost' | 'pending';

/** Majority calculations for one set of voters. Raft's safety depends on any two majorities having a common member. */
export class Majority {
  readonly voters: readonly ReplicaId[];
  readonly #sortBuffer: Float64Array; // Reused by `quorumValue`, so that acknowledgements allocate nothing.

  constructor(voters: readonly ReplicaId[]) {
    this.voters = [...voters].sort((a, b) => a - b);
    this.#sortBuffer = new Float64Array(voters.length);
    invariant(this.voters.length > 0, 'the set of voters must not be empty');
  }

  /** The smallest number of voters that is a majority. */
  get quorumSize(): number {
    return (this.voters.length >>> 1) + 1;
  }

  includes(id: ReplicaId): boolean {
    return this.voters.includes(id);
  }

  /** Returns the highest value that a majority has reached. Uses insertion sort, because there are few voters. */
  quorumValue(getValue: (id: ReplicaId) => number): number {
    const sorted = this.#sortBuffer;
    let count = 0;
    for (const id of this.voters) {
      const value = getValue(id);
      let slot = count;
      while (slot > 0 && (sorted[slot - 1] as number) > value) {
        sorted[slot] = sorted[slot - 1] as number;
        slot -= 1;
      }
      sorted[slot] = value;
      count += 1;
    }
    return sorted[count - this.quorumSize] as number;
  }

  /**
   * Returns the result of a vote, which is lost as soon as a majority is out of reach. `voteOf` returns undefined for a
   * voter that has not responded.
   */
  voteResult(voteOf: (id: ReplicaId) => boolean | undefined): VoteResult {
    let granted = 0;
    let rejected = 0;
    for (const id of this.voters) {
      const vote = voteOf(id);
      if (vote === true) granted += 1;
      else if (vote === false) rejected += 1;
    }
    if (granted >= this.quorumSize) return 'won';
    return rejected > this.voters.length - this.quorumSize ? 'lost' : 'pending';
  }
}
